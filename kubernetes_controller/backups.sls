#!jinja|yaml
{# Installs the systemd timer and the program that take scheduled backups, or removes them if backups:schedule is off.
    The timer needs neither the master nor a running minion. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif cfg.holds_edits %}

Changes of scheduled backups wait for a deploy:
  test.succeed_without_changes: []
{% else %}
{% set timer = "kubernetes-backup.timer" %}
{% set missing_packages = [] %}
{% for program in cfg.packages.backups if not salt["cmd.which"](program) %}
{% do missing_packages.append(program) %}
{% endfor %}

include:
  - kubernetes_controller.flush
{% if cfg.backups.schedule %}
{% if missing_packages %}
  - kubernetes_controller.prepare
{% endif %}
{% for path, text in cfg.scheduled.items() %}

{{ quoted(path ~ " is as declared") }}:
  file.managed:
    - name: {{ quoted(path) }}
    - mode: "0600"
    - makedirs: True
    - show_changes: False
    - contents: {{ quoted(text) }}
{# The order is settings, program, units. The new program also works with an older formula's unit, but not the other way round. #}
    - {{ "require_in" if path.endswith(".json") else "require" }}:
      - k8s_etcd: The program of scheduled backups is installed
{% if path.endswith(".service") %}
    - require_in:
      - k8s_etcd: systemd has loaded the current backup service
{% elif path.endswith(timer) %}
    - watch_in:
      - service: Backups are taken on schedule
{% endif %}
{% endfor %}

The program of scheduled backups is installed:
  k8s_etcd.backup_program:
    - name: {{ quoted(cfg.conf_dir) }}
    - recipients: {{ quoted(cfg.backups.recipients) }}
    - destination: {{ quoted(cfg.backups.destination) }}
{% if missing_packages %}
    - require:
      - sls: kubernetes_controller.prepare
{% endif %}

{% if cfg.backups.destination %}
The destination of backups is configured:
  k8s_rclone.configured:
    - name: {{ quoted(cfg.conf_dir ~ "/backup-rclone.conf") }}
    - require:
      - file: {{ quoted(cfg.conf_dir ~ "/backup.json is as declared") }}
    - require_in:
      - service: Backups are taken on schedule
{% else %}
The credentials of a former backup destination are removed:
  file.absent:
    - name: {{ quoted(cfg.conf_dir ~ "/backup-rclone.conf") }}
{% endif %}

systemd has loaded the current backup service:
  k8s_etcd.backup_unit_loaded:
    - name: kubernetes-backup.service

Backups are taken on schedule:
  service.running:
    - name: {{ timer }}
    - enable: True
    - require:
      - k8s_etcd: systemd has loaded the current backup service
{% elif salt["file.file_exists"]("/etc/systemd/system/" ~ timer) %}
{% from "kubernetes_controller/macros.jinja" import remove_backup_timer %}
{{ remove_backup_timer(cfg) }}
{% else %}

No scheduled backups are declared:
  test.succeed_without_changes: []
{% endif %}

The settings of backups count as deployed:
  k8s_sls.recorded:
    - name: backups
{% if cfg.backups.schedule %}
    - require:
      - service: Backups are taken on schedule
{% endif %}
{% endif %}
