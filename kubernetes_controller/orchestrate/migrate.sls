#!jinja|yaml
{# Rewrites all stored objects in their current storage version. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The stored objects are migrated:
  k8s_workflow.run:
    - workflow: migrate
{% endif %}
