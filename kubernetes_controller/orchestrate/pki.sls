#!jinja|yaml
{# The CAs, keys and certificates of the cluster are on the master, and each controller has its share of them. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

The controllers have their certificates:
  k8s_workflow.run:
    - workflow: pki
{% endif %}
