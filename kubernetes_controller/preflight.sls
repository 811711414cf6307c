#!jinja|yaml
{# Whether all that is declared for this node fits together; asked before any component is touched. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.binaries

This node passes the preflight:
  k8s_preflight.passed:
    - components: {{ cfg.components | json }}
    - notes: {{ cfg.notes | json }}
{% if cfg.endpoint.managed %}
{% set present = salt["k8s_config.endpoint"]() %}
    - shared:
        address: {{ cfg.endpoint.address | json }}
        port: {{ cfg.endpoint.port }}
        interface: {{ cfg.interface | json }}
        controllers: {{ present.peers | json }}
        live_port: {{ present.port | json }}
        ignore: {{ cfg.rollout.ignore | json }}
{% endif %}
    - require:
      - sls: kubernetes_controller.binaries
{% endif %}
