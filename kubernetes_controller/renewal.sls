#!jinja|yaml
{# Replaces expiring certificates, and keeps the live release, flags and other files. init.sls runs this only after a change was
    refused or rolled back, so it does not require the preflight. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush

Expiring certificates are renewed even if a change fails:
  k8s_component.renewed:
    - components: {{ quoted(cfg.components) }}
{% endif %}
