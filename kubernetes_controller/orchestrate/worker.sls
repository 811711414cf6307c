#!jinja|yaml
{# Makes the files with which a machine joins as a worker. The pillar key kubernetes_controller_worker takes `name`, `address`
    and `server`. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The worker can join:
  k8s_workflow.run:
    - workflow: worker
{% endif %}
