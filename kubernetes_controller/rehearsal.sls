#!jinja|yaml
{# Tries this controller's new generations in a sandbox, on a copy of etcd's data, before any running component changes. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.prepare

This controller's generations passed their rehearsal:
  k8s_rehearsal.passed:
    - components: {{ quoted(cfg.components) }}
{% if pillar.get("kubernetes_controller_preview") %}
    - preview: True
{% endif %}
    - require:
      - sls: kubernetes_controller.prepare
{% endif %}
