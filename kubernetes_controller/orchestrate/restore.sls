{#- salt-run k8s_rollout.restore: without `confirm` one controller tries the snapshot, and the operator is asked; with it all
    members get its data, and a rollout ends the restore. -#}
{%- from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{%- if not cfg %}
{{ unready }}
{%- else %}
{%- set asked = pillar["kubernetes_controller_restore"] %}

The master has the certificates of the cluster:
  k8s_backup.unpacked:
    - name: {{ asked.source.get("file", "") | json }}
    - pki: {{ cfg.pki | json }}

Every controller answers, and has its certificates:
  k8s_sls.applied:
    - name: kubernetes_controller.orchestrate.pki
    - require:
      - k8s_backup: The master has the certificates of the cluster
{%- if asked.confirm %}

All members of etcd have the data of the snapshot:
  k8s_backup.restored:
    - name: {{ asked.confirm | json }}
    - cfg: {{ cfg | json }}
    - source: {{ asked.source | json }}
    - require:
      - k8s_sls: Every controller answers, and has its certificates

The control plane serves the restored data:
  k8s_sls.applied:
    - name: kubernetes_controller.orchestrate.deploy
    - require:
      - k8s_backup: All members of etcd have the data of the snapshot
{%- else %}

Every controller has the binaries:
  salt.state:
    - tgt: {{ cfg.controllers | list | json }}
    - tgt_type: list
    - sls: kubernetes_controller.binaries
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - require:
      - k8s_sls: Every controller answers, and has its certificates

The snapshot passed its rehearsal:
  k8s_backup.tried:
    - cfg: {{ cfg | json }}
    - source: {{ asked.source | json }}
    - require:
      - salt: Every controller has the binaries
{%- endif %}
{%- endif %}
