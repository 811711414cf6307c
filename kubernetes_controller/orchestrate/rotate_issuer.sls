#!jinja|yaml
{# From one issuer of service-account tokens to another that the pillar lists before it. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The declared issuer signs tokens:
  k8s_workflow.run:
    - workflow: rotate_issuer
{% endif %}
