#!jinja|yaml
{# What is safe to repair is repaired: a broken member of etcd, and the RBAC defaults. It needs `confirm` in the pillar. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The cluster is repaired:
  k8s_workflow.run:
    - workflow: repair
{% endif %}
