#!jinja|yaml
{# Certificates that are due are renewed and rolled out; with pillar='{"force": true}' all leaf certificates are.
    Fit for a schedule of the master: with pillar='{"scheduled": true}' what else waits is left to rollout:mode. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The certificates are renewed:
  k8s_workflow.run:
    - workflow: renew
{% endif %}
