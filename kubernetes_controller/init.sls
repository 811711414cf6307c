#!jinja|yaml
{# Sets up a whole controller: binaries, accounts, each component in turn, the cluster's objects, links, the shared address and
    scheduled backups. It ends with a health check. docs/pillar.md lists the SLS files that it includes. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.binaries
  - kubernetes_controller.preflight
  - kubernetes_controller.prepare
  - kubernetes_controller.rehearsal
  - kubernetes_controller.etcd
  - kubernetes_controller.apiserver
  - kubernetes_controller.controller_manager
  - kubernetes_controller.scheduler
  - kubernetes_controller.objects
  - kubernetes_controller.links
  - kubernetes_controller.endpoint
  - kubernetes_controller.backups
  - kubernetes_controller.health
  - kubernetes_controller.renewal

{# These requisites fix the order, so that it does not depend on Salt's setting state_auto_order. A require_any waits for all the
    states that it lists, but needs only one of them to succeed. #}
extend:
{% for name in cfg.components %}
  {{ name }} runs as declared:
    k8s_component:
      - require:
        - k8s_rehearsal: This controller's generations passed their rehearsal
{% if name in cfg.after %}
        - k8s_component: {{ cfg.after[name] }} runs as declared
{% endif %}
{% if name == "kube-apiserver" %}
      - require_in:
        - sls: kubernetes_controller.endpoint
        - sls: kubernetes_controller.backups
{% if "etcd" in cfg.components %}
      - require_any:
        - k8s_etcd: etcd accepts writes
        - k8s_component: etcd runs as declared
{% endif %}
{% endif %}
{% endfor %}
  Expiring certificates are renewed even if a change fails:
    k8s_component:
      - onfail:
{% for name in cfg.components %}
        - k8s_component: {{ name }} runs as declared
{% endfor %}
  Every component of this controller serves:
    k8s_health:
      - mended_before: True
      - require_any:
        - sls: kubernetes_controller.endpoint
        - k8s_preflight: This controller passes the preflight
      - require:
{% for name in cfg.components %}
        - k8s_component: {{ name }} runs as declared
{% endfor %}
{% endif %}
