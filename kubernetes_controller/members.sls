#!jinja|yaml
{# Internal. Removes the etcd members of controllers that are no longer declared, or that have lost their data. A rollout applies
    this to one of the remaining controllers.
    By default it removes only members that are down. Once no API server uses the others, the master sets
    kubernetes_controller_release, which removes them, too. That key has nothing to do with a release of Kubernetes. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "etcd" in cfg.components %}

The members of etcd are the declared controllers:
  k8s_etcd.settled:
    - component: {{ quoted(cfg.components["etcd"]) }}
    - release: {{ quoted(pillar.get("kubernetes_controller_release", false)) }}
{% endif %}
