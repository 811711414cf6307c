#!jinja|yaml
{# Downloads the declared releases of Kubernetes and etcd, each into its own directory below release_dir, and removes old ones. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush

{% for key, downloads in cfg.downloads | groupby("mirror_key") %}
The mirror of {{ key }} responds:
  k8s_binary.reachable:
    - name: {{ key }}
    - rows: {{ quoted(downloads) }}
{% endfor %}

{% for download in cfg.downloads %}
{{ quoted(download.name ~ " is installed from " ~ download.source) }}:
  k8s_binary.installed:
    - name: {{ quoted(download.directory ~ "/" ~ download.name) }}
    - row: {{ quoted(download) }}
    - require:
      - k8s_binary: The mirror of {{ download.mirror_key }} responds
{% endfor %}

{% for releases in cfg.releases if not pillar.get("kubernetes_controller_keep_releases") %}
{{ quoted("Old releases are removed from " ~ releases.directory) }}:
  k8s_binary.pruned:
    - name: {{ quoted(releases.directory) }}
    - row: {{ quoted(releases) }}
    - require:
{# Salt reads a requisite as a glob, so a URL with the brackets of an IPv6 address would not match itself. #}
{% for download in cfg.downloads %}
      - k8s_binary: {{ download.name }} is installed from *
{% endfor %}
{% endfor %}
{% endif %}
