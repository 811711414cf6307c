#!jinja|yaml
{# Changes the issuer of service-account tokens to the one that the pillar now lists first. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The declared issuer signs tokens:
  k8s_workflow.run:
    - workflow: rotate_issuer
{% endif %}
