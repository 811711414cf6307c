#!jinja|yaml
{# Runs this controller's API server from the generation that the pillar declares. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "kube-apiserver" in cfg.components %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.prepare

kube-apiserver runs as declared:
  k8s_component.running:
    - name: kube-apiserver
    - component: {{ quoted(cfg.components["kube-apiserver"]) }}
    - require:
      - sls: kubernetes_controller.prepare
{% endif %}
