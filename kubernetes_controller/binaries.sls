#!jinja|yaml
{# The declared releases, beside the others under their release_dir. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush

{% for key, downloads in cfg.downloads | groupby("mirror_key") %}
The mirror of {{ key }} answers:
  k8s_binary.reachable:
    - name: {{ key }}
    - rows: {{ quoted(downloads) }}
{% endfor %}

{% for download in cfg.downloads %}
{{ quoted(download.name ~ " is installed as published at " ~ download.source) }}:
  k8s_binary.installed:
    - name: {{ quoted(download.directory ~ "/" ~ download.name) }}
    - row: {{ quoted(download) }}
    - require:
      - k8s_binary: The mirror of {{ download.mirror_key }} answers
{% endfor %}

{% for releases in cfg.releases if not pillar.get("kubernetes_controller_keep_releases") %}
{{ quoted("Old releases are removed from " ~ releases.directory) }}:
  k8s_binary.pruned:
    - name: {{ quoted(releases.directory) }}
    - row: {{ quoted(releases) }}
    - require:
{# A pattern, as the brackets of an IPv6 address would be one, too. #}
{% for download in cfg.downloads %}
      - k8s_binary: {{ download.name }} is installed as published at *
{% endfor %}
{% endfor %}
{% endif %}
