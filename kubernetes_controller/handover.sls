#!jinja|yaml
{# Internal. Stops HAProxy and keepalived on a controller that was removed from the pillar.
    A rollout applies this before the other controllers drop the machine from their keepalived peers. After that, its keepalived
    would get no advertisements from the holder, and would claim the shared address as well. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% from "kubernetes_controller/macros.jinja" import remove_shared_address %}
{% if not cfg %}
{{ unready }}
{% elif salt["file.file_exists"]("/etc/systemd/system/kubernetes-keepalived.service") %}

include:
  - kubernetes_controller.flush
{{ remove_shared_address(cfg.conf_dir) }}
{% else %}

HAProxy and keepalived are not set up on this machine:
  test.succeed_without_changes: []
{% endif %}
