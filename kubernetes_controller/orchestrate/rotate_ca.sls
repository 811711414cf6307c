#!jinja|yaml
{# Replaces a CA: pillar='{"authority": "kubernetes"}', or a list of CAs, or "all". The pillar also takes `until`, `overlap`,
    `confirm` and `ignore_pods`, as k8s_rollout.rotate_ca does. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The CAs are rotated:
  k8s_workflow.run:
    - workflow: rotate_ca
{% endif %}
