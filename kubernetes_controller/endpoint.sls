#!jinja|yaml
{# The address of the cluster, which one of the controllers has, and a load balancer on each. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif cfg.rollout.mode != "automatic" %}

The address of the cluster waits for a rollout:
  test.succeed_without_changes: []
{% elif cfg.endpoint.managed %}
{# The orchestration says which addresses nobody has any more, and that all others know this controller by now. #}
{% set others = salt["k8s_config.endpoint"](pillar.get("kubernetes_controller_left", [])) %}
{% if others.unknown and not pillar.get("kubernetes_controller_known") %}

The address of the cluster waits until the other controllers know this one:
  test.succeed_without_changes: []
{% else %}
{% set words = dict(cfg.endpoint, id=cfg.node.id, controllers=cfg.controllers, peers=others.peers, api_port=cfg.apiserver.port,
                     interface=cfg.interface) %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.apiserver

HAProxy and keepalived run as declared:
  k8s_endpoint.running:
    - api: {{ quoted(cfg.components["kube-apiserver"]) }}
    - words: {{ quoted(words) }}
    - require:
      - k8s_component: kube-apiserver runs as declared

The address of the cluster answers:
  k8s_health.ready:
    - components: {{ quoted({"kube-apiserver": cfg.components["kube-apiserver"]}) }}
    - endpoint: {{ quoted(cfg.endpoint) }}
    - mended_before: True
    - require:
      - k8s_endpoint: HAProxy and keepalived run as declared
{% endif %}
{% elif salt["file.file_exists"]("/etc/systemd/system/kubernetes-keepalived.service") %}
{% from "kubernetes_controller/macros.jinja" import no_endpoint %}

include:
  - kubernetes_controller.flush
{{ no_endpoint(cfg.conf_dir) }}
{% else %}

No address of the cluster is declared:
  test.succeed_without_changes: []
{% endif %}
