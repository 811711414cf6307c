#!jinja|yaml
{# Renewed certificates in the place of expiring ones, with all else as it is live. It needs no preflight to pass. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush

No certificate expires for a refused change:
  k8s_component.renewed:
    - components: {{ quoted(cfg.components) }}
{% endif %}
