#!jinja|yaml
{# Checks that this controller's declared configuration can work, before any running component changes. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.binaries

This controller passes the preflight:
  k8s_preflight.passed:
    - components: {{ quoted(cfg.components) }}
    - notes: {{ quoted(cfg.notes) }}
{% if cfg.endpoint.managed %}
{% set peering = salt["k8s_config.endpoint"]() %}
    - shared:
        address: {{ quoted(cfg.endpoint.address) }}
        port: {{ cfg.endpoint.port }}
        interface: {{ quoted(cfg.interface) }}
        controllers: {{ quoted(peering.peers) }}
        live_port: {{ quoted(peering.port) }}
        ignore: {{ quoted(cfg.rollout.ignore) }}
{% endif %}
    - require:
      - sls: kubernetes_controller.binaries
{% endif %}
