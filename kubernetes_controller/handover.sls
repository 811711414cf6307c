#!jinja|yaml
{# A machine that is no controller any more has no address of the cluster. A rollout applies this before the others forget it: then
    it would not hear any more who has the address, and take it, too. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% from "kubernetes_controller/macros.jinja" import no_endpoint %}
{% if not cfg %}
{{ unready }}
{% elif salt["file.file_exists"]("/etc/systemd/system/kubernetes-keepalived.service") %}

include:
  - kubernetes_controller.flush
{{ no_endpoint(cfg.conf_dir) }}
{% else %}

This machine takes no part in sharing an address:
  test.succeed_without_changes: []
{% endif %}
