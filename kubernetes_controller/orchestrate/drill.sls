#!jinja|yaml
{# Proves a backup by starting an API server on it. The pillar key kubernetes_controller_restore takes `source` (file),
    `identity` and `signer`, as k8s_rollout.drill does. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The backup is proven:
  k8s_workflow.run:
    - workflow: drill
{% endif %}
