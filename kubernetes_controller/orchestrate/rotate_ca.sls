#!jinja|yaml
{# From one CA to another: pillar='{"authority": "kubernetes"}', or a list, or all. The other keys (until, overlap, confirm,
    ignore_pods) are the arguments of k8s_rollout.rotate_ca. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The CAs are rotated:
  k8s_workflow.run:
    - workflow: rotate_ca
{% endif %}
