{#- salt-run k8s_rollout.evict: a machine that somebody took over, and that `controllers` names no more, loses all that it had: its
    Salt key, its member of etcd, and every key that was on it. It may be a worker, too. Killed anywhere, the same command goes
    on. -#}
{%- from "kubernetes_controller/map.jinja" import cfg, run, unready with context %}
{%- from "kubernetes_controller/macros.jinja" import refused %}
{%- from "kubernetes_controller/orchestrate/exchange.jinja" import exchange with context %}
{%- if not cfg %}
{{ unready }}
{%- else %}
{%- set minion = run.evict %}
{%- set plan = salt["k8s_orchestration.evict"](cfg, minion) %}
{%- if plan.fault or opts.test or not run.confirm %}

The eviction of {{ minion }} is confirmed:
{{- refused(plan.fault or plan.said) }}
{%- else %}

include:
  - kubernetes_controller.orchestrate.pki

The Salt key of {{ minion }} is rejected:
  k8s_controllers.rejected:
    - name: {{ minion | json }}
    - require_in:
      - sls: kubernetes_controller.orchestrate.controllers

The master has no files for a worker {{ minion }}:
  k8s_pki.withdrawn:
    - name: {{ minion | json }}
    - pki: {{ cfg.pki | json }}
    - require:
      - sls: kubernetes_controller.orchestrate.controllers
    - require_in:
      - sls: kubernetes_controller.orchestrate.pki
{%- set last = namespace(requisite="sls: kubernetes_controller.orchestrate.controllers") %}
{%- if plan.member %}
{#- Whoever has a certificate of etcd can hold the turn for ever. #}
{%- set rollout = dict(cfg.rollout, ignore=(cfg.rollout.ignore + ["turn"]) | unique | list) %}

{{ minion }} is not a member of etcd:
  salt.state:
    - tgt: {{ cfg.controllers | list | first | json }}
    - sls: kubernetes_controller.members
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ dict(kubernetes_controller_release=true, kubernetes_controller=dict(rollout=rollout)) | json }}
    - require:
      - {{ last.requisite }}
{%- set last.requisite = "salt: " ~ minion ~ " is not a member of etcd" %}
{%- endif %}
{%- if plan.names %}
{{ exchange(cfg, plan, last.requisite, without=minion) }}
{%- else %}

A complete rollout follows:
  k8s_sls.applied:
    - name: kubernetes_controller.orchestrate.deploy
    - require:
      - {{ last.requisite }}
{%- endif %}
{%- endif %}
{%- endif %}
