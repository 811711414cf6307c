#!jinja|yaml
{# Takes a backup: one file from which the whole cluster can be rebuilt. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The cluster is backed up:
  k8s_workflow.run:
    - workflow: backup
{% endif %}
