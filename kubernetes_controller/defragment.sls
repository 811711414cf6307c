#!jinja|yaml
{# Defragments this controller's etcd member, which frees unused space. A full etcd accepts writes again once all members
    have free space. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "etcd" in cfg.components %}

This controller's etcd member is defragmented:
  k8s_etcd.defragmented:
    - component: {{ quoted(cfg.components["etcd"]) }}
{% endif %}
