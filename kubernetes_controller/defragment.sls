#!jinja|yaml
{# The member of etcd on this node has given back the room that its data do not use. A full etcd accepts writes again when all have. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "etcd" in cfg.components %}

This node's member of etcd is defragmented:
  k8s_etcd.defragmented:
    - component: {{ quoted(cfg.components["etcd"]) }}
{% endif %}
