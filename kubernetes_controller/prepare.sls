#!jinja|yaml
{# Prepares the machine for the components: their accounts and log directory, an exemption from needrestart, and the packages
    that the shared address and scheduled backups need. An existing account is left as it is. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.preflight

{# Other programs may use an existing directory, so it keeps its mode and only gets o+x, which makes the mode an odd number. #}
{% set mode = salt["file.get_mode"](cfg.log_dir) | int if salt["file.directory_exists"](cfg.log_dir) else 755 %}
{{ quoted(cfg.log_dir ~ " holds the logs of the components") }}:
  file.directory:
    - name: {{ quoted(cfg.log_dir) }}
    - mode: "{{ '%04d' | format(mode if mode is odd else mode + 1) }}"
    - makedirs: True
    - require:
      - k8s_preflight: This controller passes the preflight

{% set before_packages = "k8s_preflight: This controller passes the preflight" %}
{% if salt["file.directory_exists"]("/etc/needrestart") %}

needrestart does not restart the control plane:
  file.managed:
    - name: /etc/needrestart/conf.d/kubernetes_controller.conf
    - mode: "0644"
    - makedirs: True
    - contents: {{ quoted(cfg.needrestart) }}
    - require:
      - {{ before_packages }}
{% set before_packages = "file: needrestart does not restart the control plane" %}
{% endif %}

{% for program in cfg.packages.endpoint if not salt["cmd.which"](program) %}

{{ program }} is masked so that its package does not start it:
  service.masked:
    - name: {{ program }}
    - require:
      - {{ before_packages }}

{{ program }} is installed for the shared address:
  pkg.installed:
    - name: {{ program }}
    - require:
      - service: {{ program }} is masked so that its package does not start it
{% endfor %}

{% for program in cfg.packages.backups if not salt["cmd.which"](program) %}

{{ program }} is installed for scheduled backups:
  pkg.installed:
    - name: {{ program }}
    - require:
      - {{ before_packages }}
{% endfor %}

{% for name, component in cfg.components.items() %}

{{ name }} has a group:
  group.present:
    - name: {{ quoted(component.group) }}
    - system: True
    - require:
      - k8s_preflight: This controller passes the preflight

{# This is no `unless`, because skipping a state makes Salt load all its state modules, which takes two seconds. #}
{% if not salt["user.info"](component.user) %}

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
