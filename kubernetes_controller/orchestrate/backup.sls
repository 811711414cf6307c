{#- salt-run k8s_rollout.backup: one dated set on the master that a whole cluster can be rebuilt from. One controller
    that answers is enough. -#}
{%- from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{%- if not cfg %}
{{ unready }}
{%- else %}

There is a new backup:
  k8s_backup.made:
    - name: {{ cfg.backups.sets }}
    - cfg: {{ cfg | json }}
{%- endif %}
