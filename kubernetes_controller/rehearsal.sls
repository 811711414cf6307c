#!jinja|yaml
{# Whether what is declared for this node works, shown beside what runs; asked before any component is touched. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.prepare

This node's generations passed their rehearsal:
  k8s_rehearsal.passed:
    - components: {{ quoted(cfg.components) }}
{% if pillar.get("kubernetes_controller_preview") %}
    - preview: True
{% endif %}
    - require:
      - sls: kubernetes_controller.prepare
{% endif %}
