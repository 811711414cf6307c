{#- salt-run k8s_rollout.defragment: each member of etcd gives back the room that its data do not use, the leader last. -#}
{%- from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{%- from "kubernetes_controller/macros.jinja" import refused %}
{%- if not cfg %}
{{ unready }}
{%- elif not cfg.etcd.managed %}

An external etcd is not defragmented:
{{- refused("kubernetes_controller:etcd:managed is false, so defragment this etcd yourself, where it runs. Nothing was done.") }}
{%- else %}
{%- set plan = salt["k8s_orchestration.plan"](cfg, false, opts.test) %}
{%- set once = dict(kubernetes_controller=dict(rollout=dict(cfg.rollout, ignore=plan.ignore)), kubernetes_controller_compared=true) %}
{%- set last = namespace(kind="sls", id="kubernetes_controller.orchestrate.controllers") %}

include:
  - kubernetes_controller.orchestrate.controllers
{%- for node in plan.phases[0][1] %}

The member of {{ node }} is defragmented:
  salt.state:
    - tgt: {{ [node] | json }}
    - tgt_type: list
    - sls: kubernetes_controller.defragment
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ once | json }}
    - require:
      - {{ last.kind }}: {{ last.id }}
{%- set last.kind, last.id = "salt", "The member of " ~ node ~ " is defragmented" %}
{%- endfor %}

Every component serves, and etcd accepts writes:
  salt.state:
    - tgt: {{ cfg.controllers | list | json }}
    - tgt_type: list
    - sls: kubernetes_controller.health
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {kubernetes_controller_mended_before: true}
    - require:
      - {{ last.kind }}: {{ last.id }}
{%- endif %}
