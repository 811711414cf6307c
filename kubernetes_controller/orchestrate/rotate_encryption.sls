{#- From the encryption that is live to the one that the pillar declares: the new keys are added everywhere, promoted, what is
    stored is written anew and proven, and only then the former keys go. Goes on where an earlier run was cut off. -#}
{%- from "kubernetes_controller/map.jinja" import cfg, unready with context %}
{%- from "kubernetes_controller/macros.jinja" import refused %}
{%- from "kubernetes_controller/orchestrate/rotation.jinja" import api_servers with context %}
{%- if not cfg %}
{{ unready }}
{%- else %}
{%- set nodes = cfg.controllers | list %}
{%- set lives, faults = {}, [] %}
{%- set answers = salt["k8s_orchestration.ask"](nodes, "k8s_encryption.live") %}
{%- for node in nodes %}
{%- set said = answers[node] %}
{%- if said is mapping and said.get("serves") %}
{%- do lives.update({node: said}) %}
{%- else %}
{%- do faults.append(node ~ ": its API server does not serve" if said is mapping else
                     node ~ ": " ~ said if said else salt["k8s_orchestration.silence"](node)) %}
{%- endif %}
{%- endfor %}
{%- set plan = {"steps": [], "fault": ""} if faults else salt["k8s_encryption.plan"](cfg, lives) %}
{%- if plan.fault %}

The formula can check the rotation:
{{- refused(plan.fault ~ " Nothing was touched.") }}
{%- elif faults %}

Every controller serves before keys are exchanged:
{{- refused(faults | join("\n") ~ "\nKeys are exchanged only while all controllers serve; nothing was touched.") }}
{%- else %}

include:
  - kubernetes_controller.orchestrate.pki
{%- if plan.notes %}

A former key is used again:
  test.configurable_test_state:
    - result: True
    - changes: False
    - warnings: {{ plan.notes | json }}
{%- endif %}
{%- set last = namespace(kind="salt", id=none) %}
{%- for step in plan.steps %}
{%- set rollout = dict(cfg.rollout, mode="automatic") %}
{%- if step.step == "drop" %}{% do rollout.update({"drop_encryption_keys": true}) %}{% endif %}
{%- set once = dict(kubernetes_controller=dict(rollout=rollout, encryption=step.encryption or cfg.encryption)) %}
{%- if step.step == "rewrite" %}

rewrite, stored objects are under the new key:
  salt.state:
    - tgt: {{ [nodes | first] | json }}
    - tgt_type: list
    - sls: kubernetes_controller.encryption
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - require:
      - sls: kubernetes_controller.orchestrate.pki
      {%- if last.id %}
      - salt: {{ last.id }}
      {%- endif %}
{%- set last.id = "rewrite, stored objects are under the new key" %}
{%- else %}
{{- api_servers(step.step, nodes, once, last.id) }}
{%- set last.id = step.step ~ ", the API server of " ~ nodes | last %}
{%- endif %}
{%- endfor %}
{%- if not plan.steps %}
{%- set last.kind, last.id = "test", "The encryption is as declared on every controller" %}

{{ last.id }}:
  test.succeed_without_changes:
    - name: {{ nodes | join(", ") }}
{%- endif %}

The former keys are no longer handed out:
  k8s_pki.managed:
    - name: {{ cfg.pki.directory }}
    - pki: {{ cfg.pki | json }}
    - dropped: True
    - require:
      - sls: kubernetes_controller.orchestrate.pki
      - {{ last.kind }}: {{ last.id }}
{%- endif %}
{%- endif %}
