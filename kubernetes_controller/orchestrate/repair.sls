#!jinja|yaml
{# Repairs what is safe to repair: a broken etcd member, and the default RBAC objects. It needs `confirm` in the pillar. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The cluster is repaired:
  k8s_workflow.run:
    - workflow: repair
{% endif %}
