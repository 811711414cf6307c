#!jinja|yaml
{# The declared releases, beside the others under their release_dir. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% if not cfg %}
{{ unready }}
{% else %}

include:
  - kubernetes_controller.flush

{% for key, rows in cfg.downloads | groupby("mirror_key") %}
The mirror of {{ key }} answers:
  k8s_binary.reachable:
    - name: {{ key }}
    - rows: {{ quoted(rows) }}
{% endfor %}

{% for row in cfg.downloads %}
{{ quoted(row.name ~ " is installed as published at " ~ row.source) }}:
  k8s_binary.installed:
    - name: {{ quoted(row.directory ~ "/" ~ row.name) }}
    - row: {{ quoted(row) }}
    - require:
      - k8s_binary: The mirror of {{ row.mirror_key }} answers
{% endfor %}

{% for row in cfg.releases if not pillar.get("kubernetes_controller_keep_releases") %}
{{ quoted("Old releases are removed from " ~ row.directory) }}:
  k8s_binary.pruned:
    - name: {{ quoted(row.directory) }}
    - row: {{ quoted(row) }}
    - require:
{# A pattern, as the brackets of an IPv6 address would be one, too. #}
{% for download in cfg.downloads %}
      - k8s_binary: {{ download.name }} is installed as published at *
{% endfor %}
{% endfor %}
{% endif %}
