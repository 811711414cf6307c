#!jinja|yaml
{# Every declared controller has this version of the formula, answers, and finds its own pillar in order. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The controllers are ready for a rollout:
  k8s_workflow.run:
    - workflow: controllers
{% endif %}
