#!jinja|yaml
{# Restores etcd's data from a snapshot. The pillar key kubernetes_controller_restore takes `source` (file, from or former),
    `confirm`, `identity` and `signer`, as k8s_rollout.restore does. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The cluster is restored:
  k8s_workflow.run:
    - workflow: restore
{% endif %}
