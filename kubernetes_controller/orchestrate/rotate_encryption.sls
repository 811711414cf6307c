#!jinja|yaml
{# Changes the encryption at rest from the live configuration to the one that the pillar declares. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

Stored objects are encrypted with the declared keys:
  k8s_workflow.run:
    - workflow: rotate_encryption
{% endif %}
