#!jinja|yaml
{# Runs this controller's scheduler from the generation that the pillar declares. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "kube-scheduler" in cfg.components %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.prepare

kube-scheduler runs as declared:
  k8s_component.running:
    - name: kube-scheduler
    - component: {{ quoted(cfg.components["kube-scheduler"]) }}
{# Not in parallel with failhard: a failure of another state would end the run while this component is still restarting. #}
    - parallel: {{ not opts.failhard }}
    - require:
      - sls: kubernetes_controller.prepare
{% endif %}
