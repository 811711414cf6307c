#!jinja|yaml
{# Internal. Stops each component whose generation has changed, and promotes the new generation without starting it.
    To replace keys without an overlap, the master applies this to all controllers, and then calls k8s_component.start. It sets
    kubernetes_controller_together to say so. Without that key this SLS fails, because it would leave the cluster down. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% from "kubernetes_controller/macros.jinja" import fail with context %}
{% if not cfg %}
{{ unready }}
{% elif not pillar.get("kubernetes_controller_together") %}

This SLS is applied by a command that starts the components again:
{{ fail("This SLS only stops what has changed. It is a step of orchestrations that exchange keys without overlap. To bring a "
        ~ "change to the controllers, run `salt-run k8s_rollout.deploy`. Nothing was touched.") }}
{% else %}
{% for name in cfg.components | reverse %}

{{ name }} is switched to its declared generation without a start:
  k8s_component.switched:
    - name: {{ name }}
    - component: {{ quoted(cfg.components[name]) }}
{# This is no requisite, because a component that fails must not keep the others on their old generations. #}
    - order: {{ loop.index }}
{% endfor %}
{% endif %}
