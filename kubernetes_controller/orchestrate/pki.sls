#!jinja|yaml
{# Issues the cluster's CAs, keys and certificates on the master, and puts each controller's files into its host directory. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The controllers have their certificates:
  k8s_workflow.run:
    - workflow: pki
{% endif %}
