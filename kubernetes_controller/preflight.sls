#!jinja|yaml
{# Whether all that is declared for this node fits together; asked before any component is touched. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.binaries

This node passes the preflight:
  k8s_preflight.passed:
    - components: {{ quoted(cfg.components) }}
    - notes: {{ quoted(cfg.notes) }}
{% if cfg.endpoint.managed %}
{% set present = salt["k8s_config.endpoint"]() %}
    - shared:
        address: {{ quoted(cfg.endpoint.address) }}
        port: {{ cfg.endpoint.port }}
        interface: {{ quoted(cfg.interface) }}
        controllers: {{ quoted(present.peers) }}
        live_port: {{ quoted(present.port) }}
        ignore: {{ quoted(cfg.rollout.ignore) }}
{% endif %}
    - require:
      - sls: kubernetes_controller.binaries
{% endif %}
