#!jinja|yaml
{# A machine that somebody took over loses all that it had: pillar='{"evict": "controller-2", "confirm": true}'. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The machine is evicted:
  k8s_workflow.run:
    - workflow: evict
{% endif %}
