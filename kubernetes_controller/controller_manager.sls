#!jinja|yaml
{# Runs this controller's controller manager from the generation that the pillar declares. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "kube-controller-manager" in cfg.components %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.prepare

kube-controller-manager runs as declared:
  k8s_component.running:
    - name: kube-controller-manager
    - component: {{ quoted(cfg.components["kube-controller-manager"]) }}
{# Not in parallel with failhard: a failure of another state would end the run while this component is still restarting. #}
    - parallel: {{ not opts.failhard }}
    - require:
      - sls: kubernetes_controller.prepare
{% endif %}
