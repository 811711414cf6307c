#!jinja|yaml
{# Uninstalls a controller that was removed from the pillar: its member leaves etcd, and its components are stopped and removed.
    Keys and passwords are deleted, and so are the copies of etcd's data that cannot be the last one. Logs and accounts stay. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% from "kubernetes_controller/macros.jinja" import remove_backup_timer, remove_deployed_configuration, remove_shared_address %}
{% if not cfg %}
{{ unready }}
{% else %}
{# Each state requires the one before it, so a failure stops the removal. #}
{% set last = namespace(requisite="") %}

include:
  - kubernetes_controller.flush
{% if "etcd" in cfg.components %}

etcd keeps its quorum without this controller:
  k8s_etcd.dispensable:
    - component: {{ quoted(cfg.components["etcd"]) }}
{% set last.requisite = "k8s_etcd: etcd keeps its quorum without this controller" %}
{% endif %}
{% if salt["file.file_exists"]("/etc/systemd/system/kubernetes-backup.timer") %}
{{ remove_backup_timer(cfg, after=last.requisite) }}
{% set last.requisite = "service: The backup timer is stopped" %}
{% endif %}
{% for name in cfg.components | list | reverse %}
{% if name == "etcd" %}

This controller's member has left etcd:
  k8s_etcd.left:
    - component: {{ quoted(cfg.components["etcd"]) }}
    - require:
      - {{ last.requisite }}
{% set last.requisite = "k8s_etcd: This controller's member has left etcd" %}
{% endif %}
{% if loop.last %}

No copy of etcd's data is left that the cluster can spare:
  k8s_etcd.erased:
    - components: {{ quoted(cfg.components) }}
    - backups: {{ quoted(cfg.backups.directory if cfg.backups.directory != cfg.backups.sets else "") }}
{% if last.requisite %}
    - require:
      - {{ last.requisite }}
{% endif %}
{% set last.requisite = "k8s_etcd: No copy of etcd's data is left that the cluster can spare" %}
{% endif %}

{{ name }} is uninstalled:
  k8s_component.removed:
    - name: {{ name }}
    - component: {{ quoted(cfg.components[name]) }}
{% if last.requisite %}
    - require:
      - {{ last.requisite }}
{% endif %}
{% set last.requisite = "k8s_component: " ~ name ~ " is uninstalled" %}
{% endfor %}

No key or password is left:
  k8s_component.credentials_absent:
    - name: {{ quoted(cfg.conf_dir) }}
    - components: {{ quoted(cfg.components) }}
    - sources: {{ quoted(cfg.manifests.values() | selectattr("source", "defined") | map(attribute="source") | list) }}
    - require:
      - {{ last.requisite }}

The downloaded releases are removed:
  k8s_binary.removed:
    - rows: {{ quoted(cfg.downloads) }}
    - require:
      - k8s_component: No key or password is left
{{ remove_deployed_configuration(opts.root_dir, after="k8s_binary: The downloaded releases are removed") }}
{% if salt["file.directory_exists"]("/etc/needrestart") %}

needrestart has no exemption for the control plane:
  file.absent:
    - name: /etc/needrestart/conf.d/kubernetes_controller.conf
    - require:
      - k8s_binary: The downloaded releases are removed
{% endif %}
{% if salt["file.file_exists"]("/etc/systemd/system/kubernetes-keepalived.service") %}
{{ remove_shared_address(cfg.conf_dir, after="k8s_binary: The downloaded releases are removed") }}
{% endif %}
{% endif %}
