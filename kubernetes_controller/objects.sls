#!jinja|yaml
{# Creates or updates the Kubernetes objects that the pillar key `objects` declares, such as RBAC bindings. Any controller that
    finds one missing or different applies it. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% elif "kube-apiserver" in cfg.components %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.apiserver

{% for name, document in cfg.objects.items() if not cfg.holds_edits %}

{% set where = document.metadata.namespace ~ "/" if document.metadata.namespace is defined else "" %}

{# With the question mark, an ID may be of any length. #}
? {{ quoted(document.kind ~ " " ~ where ~ document.metadata.name ~ " is in the cluster") }}
:
  k8s_object.applied:
    - name: {{ quoted(name) }}
    - api: {{ quoted(cfg.components["kube-apiserver"].api) }}
    - document: {{ quoted(document) }}
    - require:
      - k8s_component: kube-apiserver runs as declared
    - require_in:
      - k8s_sls: The objects count as deployed
{% endfor %}
{% if not cfg.holds_edits %}

The objects count as deployed:
  k8s_sls.recorded:
    - name: objects
    - require:
      - k8s_component: kube-apiserver runs as declared
{% endif %}
{# In the master's runs, a phase of the deploy applies the files. There, a failure cannot hold up the control plane. #}
{% if cfg.manifests and cfg.rollout.mode == "automatic" and "manifests" not in cfg.rollout.ignore
    and "kubernetes_controller_view" not in pillar %}

The files of manifests are applied:
  k8s_object.files_applied:
    - api: {{ quoted(cfg.components["kube-apiserver"].api) }}
    - order: last
    - require:
      - k8s_component: kube-apiserver runs as declared
{% endif %}
{% if not cfg.objects.values() | selectattr("metadata.name", "equalto", "cluster-info") | list %}

The ConfigMap kube-public/cluster-info has the current CA:
  k8s_object.cluster_info:
    - api: {{ quoted(cfg.components["kube-apiserver"].api) }}
    - require:
      - k8s_component: kube-apiserver runs as declared
{% endif %}
{% endif %}
