#!jinja|yaml
{# Runs keepalived, which gives the shared address to one of the controllers, and HAProxy, which forwards requests to the API
    servers. It removes both if endpoint:managed is false. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif cfg.rollout.mode != "automatic" %}

Changes of the shared address wait for an operator's deploy:
  test.succeed_without_changes: []
{% elif cfg.endpoint.managed %}
{# The master sets two keys. kubernetes_controller_left lists the addresses of removed controllers that run no keepalived any more.
    kubernetes_controller_known confirms that the other controllers have this one as a keepalived peer. Until they do, a new
    controller would get no advertisements from the holder, and would claim the shared address as well. #}
{% set peering = salt["k8s_config.endpoint"](pillar.get("kubernetes_controller_left", [])) %}
{% if peering.unknown and not pillar.get("kubernetes_controller_known") %}

keepalived waits until the other controllers have this one as a peer:
  test.succeed_without_changes: []
{% else %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.apiserver

HAProxy and keepalived run as declared:
  k8s_endpoint.running:
    - api: {{ quoted(cfg.components["kube-apiserver"]) }}
    - words: {{ quoted(dict(cfg.balancer, peers=peering.peers)) }}
    - require:
      - k8s_component: kube-apiserver runs as declared

The shared address responds:
  k8s_health.ready:
    - components: {{ quoted({"kube-apiserver": cfg.components["kube-apiserver"]}) }}
    - endpoint: {{ quoted(cfg.endpoint) }}
    - mended_before: True
    - require:
      - k8s_endpoint: HAProxy and keepalived run as declared
{% endif %}
{% elif salt["file.file_exists"]("/etc/systemd/system/kubernetes-keepalived.service") %}
{% from "kubernetes_controller/macros.jinja" import remove_shared_address %}

include:
  - kubernetes_controller.flush
{{ remove_shared_address(cfg.conf_dir) }}
{% else %}

No shared address is declared:
  test.succeed_without_changes: []
{% endif %}
