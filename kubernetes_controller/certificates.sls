#!jinja|yaml
{# Without a salt-master: the CAs, keys and certificates of the cluster, each controller's share of them for file_tree, and the
    operator's kubeconfig. A master has orchestrate/pki.sls for that. #}
{% from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{% from "kubernetes_controller/macros.jinja" import kubeconfig %}
{% if not cfg %}
{{ unready }}
{% else %}
{% set live = cfg.conf_dir ~ "/live" %}

The certificates of a cluster without a master are as declared:
  k8s_pki.managed:
    - name: {{ cfg.pki.directory }}
    - pki: {{ cfg.pki | json }}
    - exists: {{ ("kube-apiserver of this formula is live here (" ~ live ~ ")" if salt["file.is_link"](live) else "") | json }}
    - masterless: True
{% if cfg.admin.kubeconfig %}
{{ kubeconfig("The operator has a kubeconfig on this machine", cfg) }}
    - require:
      - k8s_pki: The certificates of a cluster without a master are as declared
{% endif %}
{% endif %}
