#!jinja|yaml
{# Checks that each declared controller responds, has this version of the formula, and has a valid pillar. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The controllers are ready for a rollout:
  k8s_workflow.run:
    - workflow: controllers
{% endif %}
