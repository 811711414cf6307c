#!jinja|yaml
{# Replaces the key that signs service-account tokens. The pillar takes the arguments of k8s_rollout.rotate_service_account. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The service-account key is rotated:
  k8s_workflow.run:
    - workflow: rotate_service_account
{% endif %}
