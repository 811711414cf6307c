#!jinja|yaml
{# What a machine needs to join as a worker. The pillar key kubernetes_controller_worker has `name`, `address` and `server`. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The worker can join:
  k8s_workflow.run:
    - workflow: worker
{% endif %}
