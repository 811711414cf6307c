#!jinja|yaml
{# Components that are to run another generation stand still with it, until k8s_component.start: used where all controllers have to
    change together. Only the workflow that starts them again says so. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% from "kubernetes_controller/macros.jinja" import refused with context %}
{% if not cfg %}
{{ unready }}
{% elif not pillar.get("kubernetes_controller_together") %}

Somebody starts again what stops here:
{{ refused("This SLS only stops what has changed. It is a step of orchestrations that exchange keys without overlap. To bring a "
            ~ "change to the controllers, run `salt-run k8s_rollout.deploy`. Nothing was touched.") }}
{% else %}
{% for name in cfg.components | reverse %}

{{ name }} is stopped with its next generation:
  k8s_component.switched:
    - name: {{ name }}
    - component: {{ quoted(cfg.components[name]) }}
{# No requisite, because one that fails must not keep the others on their old generation. #}
    - order: {{ loop.index }}
{% endfor %}
{% endif %}
