#!jinja|yaml
{# From the encryption that is live to the one that the pillar declares. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

Stored objects are under the declared keys:
  k8s_workflow.run:
    - workflow: rotate_encryption
{% endif %}
