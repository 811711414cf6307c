#!jinja|yaml
{# Controllers that left, or lost their data, are no members of etcd any more; run on one controller that stays. With
    pillar='{"kubernetes_controller_release": true}' also those that still answer: no API server names them any more. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "etcd" in cfg.components %}

The members of etcd are the declared controllers:
  k8s_etcd.settled:
    - component: {{ quoted(cfg.components["etcd"]) }}
    - release: {{ quoted(pillar.get("kubernetes_controller_release", false)) }}
{% endif %}
