#!jinja|yaml
{# Each member of etcd gives back the space that its data do not use, the leader last. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

etcd is defragmented:
  k8s_workflow.run:
    - workflow: defragment
{% endif %}
