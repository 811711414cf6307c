#!jinja|yaml
{# Runs this controller's etcd member from the generation that the pillar declares. It has no states if etcd is external. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "etcd" in cfg.components %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.prepare

etcd runs as declared:
  k8s_component.running:
    - name: etcd
    - component: {{ quoted(cfg.components["etcd"]) }}
    - require:
      - sls: kubernetes_controller.prepare

etcd accepts writes:
  k8s_etcd.writable:
    - component: {{ quoted(cfg.components["etcd"]) }}
    - require:
      - k8s_component: etcd runs as declared
{% endif %}
