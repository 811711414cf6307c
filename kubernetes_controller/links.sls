#!jinja|yaml
{# Links the binaries of the declared releases into bin_dir, for use in a shell. The links change only once a release runs, so
    a release that was refused or rolled back leaves them as they are. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush
  - kubernetes_controller.binaries
{% if "kube-apiserver" in cfg.components %}
  - kubernetes_controller.apiserver
{% endif %}

{% for download in cfg.downloads %}
{{ download.links | join(", ") }} point to the declared release:
  k8s_binary.linked:
    - name: {{ quoted(download.directory ~ "/" ~ download.name) }}
    - row: {{ quoted(download) }}
    - require:
{% if "kube-apiserver" in cfg.components %}
      - k8s_component: kube-apiserver runs as declared
{% else %}
      - sls: kubernetes_controller.binaries
{% endif %}
{% endfor %}
{% endif %}
