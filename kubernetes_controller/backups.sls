#!jinja|yaml
{# The scheduled backups of this node: a script and a timer of systemd, which need neither master nor minion. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}
{% set timer = "kubernetes-backup.timer" %}
{% if cfg.backups.schedule %}
{% set lacks_age = cfg.backups.recipients and not salt["cmd.which"]("age") %}
{% set lacks_package = lacks_age or cfg.backups.destination and not salt["cmd.which"]("rclone") %}
{% if lacks_package %}

include:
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
    - watch_in:
      - service: Backups are taken on schedule
{% endfor %}

{{ quoted(cfg.conf_dir ~ "/backup.sh is the formula's") }}:
  file.managed:
    - name: {{ quoted(cfg.conf_dir ~ "/backup.sh") }}
    - source: salt://kubernetes_controller/files/backup.sh
    - mode: "0600"
    - makedirs: True
    - require_in:
      - service: Backups are taken on schedule

{% if cfg.backups.destination %}
The destination of backups is configured:
  k8s_rclone.configured:
    - name: {{ quoted(cfg.conf_dir ~ "/backup-rclone.conf") }}
    - require:
      - file: {{ quoted(cfg.conf_dir ~ "/backup.sh is the formula's") }}
    - require_in:
      - service: Backups are taken on schedule
{% else %}
No credentials of a destination are here:
  file.absent:
    - name: {{ quoted(cfg.conf_dir ~ "/backup-rclone.conf") }}
{% endif %}

Backups are taken on schedule:
  service.running:
    - name: {{ timer }}
    - enable: True
{% if lacks_package %}
    - require:
      - sls: kubernetes_controller.prepare
{% endif %}
{% elif salt["file.file_exists"]("/etc/systemd/system/" ~ timer) %}
{% from "kubernetes_controller/macros.jinja" import no_backups %}
{{ no_backups(cfg) }}
{% else %}

No backup is declared:
  test.succeed_without_changes: []
{% endif %}
{% endif %}
