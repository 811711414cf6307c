#!jinja|yaml
{# Rewrites the stored objects that are not encrypted with the API server's current key. It changes no configuration. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "kube-apiserver" in cfg.components %}

All stored objects are encrypted with the current key:
  k8s_encryption.rewritten:
    - api: {{ quoted(cfg.components["kube-apiserver"]) }}
{% endif %}
