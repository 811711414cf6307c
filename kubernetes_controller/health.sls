#!jinja|yaml
{# Checks that each component of this controller serves at the address that it listens on. It changes nothing.
    The master sets kubernetes_controller_mended_before if earlier steps of its run restart the components that are down, and
    change etcd's members. A dry run then reports these as unknown, and does not fail. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}
{% set is_mended = pillar.get("kubernetes_controller_mended_before", false) %}

Every component of this controller serves:
  k8s_health.ready:
    - components: {{ quoted(cfg.components) }}
    - endpoint: {{ quoted(cfg.endpoint) }}
    - mended_before: {{ quoted(is_mended) }}
    - members_changed_before: {{ quoted(is_mended) }}
{% endif %}
