#!jinja|yaml
{# Brings the cluster to the state that the pillar declares.
    The orchestration's pillar takes `plan`, `remove`, `skip` and `batch_size`, as k8s_rollout.deploy does. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The control plane is as declared:
  k8s_workflow.run:
    - workflow: deploy
{% endif %}
