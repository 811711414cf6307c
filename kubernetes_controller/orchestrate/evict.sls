#!jinja|yaml
{# Locks a compromised machine out of the cluster: pillar='{"evict": "controller-2", "confirm": true}'. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The machine is evicted:
  k8s_workflow.run:
    - workflow: evict
{% endif %}
