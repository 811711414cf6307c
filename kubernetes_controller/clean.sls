#!jinja|yaml
{# Takes the formula off a machine that is no controller any more: what runs is stopped and removed, its member leaves etcd. Data
    and keys are moved aside. Logs, snapshots and accounts stay. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% from "kubernetes_controller/macros.jinja" import no_backups, no_endpoint %}
{% if not cfg %}
{{ unready }}
{% else %}
{% set last = namespace(requisite="") %}

include:
  - kubernetes_controller.flush
{% if "etcd" in cfg.components %}

The cluster can do without the member of this node:
  k8s_etcd.dispensable:
    - component: {{ quoted(cfg.components["etcd"]) }}
{% set last.requisite = "k8s_etcd: The cluster can do without the member of this node" %}
{% endif %}
{% for name in cfg.components | reverse %}
{% if name == "etcd" %}

The member of this node has left etcd:
  k8s_etcd.left:
    - component: {{ quoted(cfg.components["etcd"]) }}
    - require:
      - {{ last.requisite }}
{% set last.requisite = "k8s_etcd: The member of this node has left etcd" %}
{% endif %}

{{ name }} is off this node:
  k8s_component.removed:
    - name: {{ name }}
    - component: {{ quoted(cfg.components[name]) }}
{% if last.requisite %}
    - require:
      - {{ last.requisite }}
{% endif %}
{% set last.requisite = "k8s_component: " ~ name ~ " is off this node" %}
{% endfor %}

No release is left on this node:
  k8s_binary.removed:
    - rows: {{ quoted(cfg.downloads) }}
    - require:
      - {{ last.requisite }}
{% if salt["file.directory_exists"]("/etc/needrestart") %}

needrestart has no exemption for the control plane:
  file.absent:
    - name: /etc/needrestart/conf.d/kubernetes_controller.conf
    - require:
      - k8s_binary: No release is left on this node
{% endif %}
{% if salt["file.file_exists"]("/etc/systemd/system/kubernetes-backup.timer") %}
{{ no_backups(cfg, after="k8s_binary: No release is left on this node") }}
{% endif %}
{% if salt["file.file_exists"]("/etc/systemd/system/kubernetes-keepalived.service") %}
{{ no_endpoint(cfg.conf_dir, after="k8s_binary: No release is left on this node") }}
{% endif %}
{% endif %}
