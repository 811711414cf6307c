#!jinja|yaml
{# Defragments the etcd members one at a time, the leader last. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

etcd is defragmented:
  k8s_workflow.run:
    - workflow: defragment
{% endif %}
