#!jinja|yaml
{# What the components need of this machine: accounts, the directory of their logs, no restarts by needrestart, and the
    distribution's packages for encrypted backups and for a shared address. An account that is there is left as it is. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.preflight

{# Others may use a directory that exists, so it only gets the permission to pass: the lowest bit of its mode. #}
{% set mode = salt["file.get_mode"](cfg.log_dir) | int if salt["file.directory_exists"](cfg.log_dir) else 755 %}
{{ quoted(cfg.log_dir ~ " holds the logs of the components") }}:
  file.directory:
    - name: {{ quoted(cfg.log_dir) }}
    - mode: "{{ '%04d' | format(mode if mode is odd else mode + 1) }}"
    - makedirs: True
    - require:
      - k8s_preflight: This node passes the preflight

{% set before_packages = "k8s_preflight: This node passes the preflight" %}
{% if salt["file.directory_exists"]("/etc/needrestart") %}

needrestart leaves the control plane alone:
  file.managed:
    - name: /etc/needrestart/conf.d/kubernetes_controller.conf
    - mode: "0644"
    - makedirs: True
    - contents: {{ quoted(cfg.needrestart) }}
    - require:
      - {{ before_packages }}
{% set before_packages = "file: needrestart leaves the control plane alone" %}
{% endif %}

{% for program in ("haproxy", "keepalived") if cfg.endpoint.managed and cfg.rollout.mode == "automatic" %}
{% if not salt["cmd.which"](program) %}

{{ program }} does not start as the distribution has it:
  service.masked:
    - name: {{ program }}
    - require:
      - {{ before_packages }}

{{ program }} is installed here:
  pkg.installed:
    - name: {{ program }}
    - require:
      - service: {{ program }} does not start as the distribution has it
{% endif %}
{% endfor %}

{% for program, key in {"age": "recipients", "rclone": "destination"}.items() if cfg.backups.schedule and cfg.backups[key] %}
{% if not salt["cmd.which"](program) %}

{{ program }} is installed here, for backups:{{ key }}:
  pkg.installed:
    - name: {{ program }}
    - require:
      - {{ before_packages }}
{% endif %}
{% endfor %}

{% for name, component in cfg.components.items() %}

{{ name }} has a group:
  group.present:
    - name: {{ quoted(component.group) }}
    - system: True
    - require:
      - k8s_preflight: This node passes the preflight

{# A state that is there and skipped would make Salt load every state module that it has, two seconds on each node. #}
{% set missing = not salt["user.info"](component.user) %}
{% if missing %}

{{ name }} has an account:
  user.present:
    - name: {{ quoted(component.user) }}
    - gid: {{ quoted(component.group) }}
    - system: True
    - shell: /usr/sbin/nologin
    - home: /nonexistent
    - createhome: False
    - require:
      - group: {{ name }} has a group
{% endif %}
{% endfor %}
{% endif %}
