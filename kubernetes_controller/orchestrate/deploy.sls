#!jinja|yaml
{# From a pillar to a healthy control plane. With pillar='{"scheduled": true}', rollout:mode decides what waits for an operator. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The control plane is as declared:
  k8s_workflow.run:
    - workflow: deploy
{% endif %}
