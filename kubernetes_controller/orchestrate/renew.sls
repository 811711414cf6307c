#!jinja|yaml
{# Renews the certificates that are due, and rolls them out. pillar='{"force": true}' renews all leaf certificates.
    In a schedule, pass pillar='{"scheduled": true}': the status then reports a failure. No edit of the pillar is applied. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The certificates are renewed:
  k8s_workflow.run:
    - workflow: renew
{% endif %}
