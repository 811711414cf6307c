#!jinja|yaml
{# Creates and renews the cluster's CAs, keys and certificates on a controller that has no master. It also writes each
    controller's host directory and the admin kubeconfig. With a master, use orchestrate/pki.sls instead. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}
{% set live = cfg.conf_dir ~ "/live" %}

include:
  - kubernetes_controller.flush

The certificates of a cluster without a master are as declared:
  k8s_pki.managed:
    - name: {{ quoted(cfg.pki.directory) }}
    - pki: {{ quoted(cfg.pki) }}
    - exists: {{ quoted("kube-apiserver of this formula is live here (" ~ live ~ ")" if salt["file.is_link"](live) else "") }}
    - masterless: True
{% if cfg.admin.kubeconfig %}

The operator has a kubeconfig on this machine:
  k8s_kubeconfig.managed:
    - name: {{ quoted(cfg.admin.kubeconfig) }}
    - server: {{ quoted(cfg.admin.server) }}
    - cluster: {{ quoted(cfg.cluster.name) }}
    - user: {{ quoted(cfg.admin.user) }}
    - authority: {{ quoted(cfg.admin.authority) }}
    - certificate: {{ quoted(cfg.admin.certificate) }}
    - key: {{ quoted(cfg.admin.key) }}
    - keep: {{ quoted(cfg.pki.directory) }}
    - mended_before: {{ quoted(cfg.admin.made) }}
    - require:
      - k8s_pki: The certificates of a cluster without a master are as declared
{% endif %}
{% endif %}
