#!jinja|yaml
{# Gives the components of an unfinished adoption back to their static pods or units; a step of `k8s_rollout.abandon adoption`.
    etcd goes first, because kubeadm's API server uses only the member beside it. Releases and accounts stay. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% from "kubernetes_controller/macros.jinja" import no_backups %}
{% if not cfg %}
{{ unready }}
{% elif salt["k8s_adoption.stages"]().values() | reject("eq", "finishing") | list %}
{% set last = namespace(requisite="k8s_binary: The programs of before the adoption are in their places") %}

include:
  - kubernetes_controller.flush

The programs of before the adoption are in their places:
  k8s_binary.unlinked:
    - rows: {{ quoted(cfg.downloads) }}
{% if salt["file.file_exists"]("/etc/systemd/system/kubernetes-backup.timer") %}
{{ no_backups(cfg, after=last.requisite) }}
{% endif %}
{% for name in ("etcd", "kube-scheduler", "kube-controller-manager", "kube-apiserver") if name in cfg.components %}

{{ name }} runs as before the adoption:
  k8s_component.reverted:
    - name: {{ name }}
    - component: {{ quoted(cfg.components[name]) }}
    - require:
      - {{ last.requisite }}
{% set last.requisite = "k8s_component: " ~ name ~ " runs as before the adoption" %}
{% endfor %}
{% else %}

This node has nothing to go back to:
  test.nop: []
{% endif %}
