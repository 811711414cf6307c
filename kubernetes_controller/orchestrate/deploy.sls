{#- salt-run state.orchestrate kubernetes_controller.orchestrate.deploy: from a pillar to a healthy control plane.
    All nodes at once where nothing serves yet, one node after another where something does.
    With `queue`, a step waits while Salt applies something else on a node, such as a scheduled highstate. A number is needed, as `True`
    would not wait for the answer. With `test`, a minion's own `test: True` skips nothing. -#}
{%- from "kubernetes_controller/map.jinja" import cfg, run, unready with context %}
{%- from "kubernetes_controller/macros.jinja" import kubeconfig, refused %}
{%- if not cfg %}
{{ unready }}
{%- else %}
{%- set nodes = cfg.controllers | list %}
{%- set plan = salt["k8s_orchestration.plan"](cfg, run.scheduled, opts.test) %}
{#- What the operator says for one run has to reach the nodes; that he starts this is what rollout:mode manual waits for. -#}
{%- set membership = plan.membership %}
{%- set once = dict(kubernetes_controller=dict(rollout=dict(cfg.rollout, mode=plan.mode, replace=membership.replace)),
                    kubernetes_controller_left=membership.left, kubernetes_controller_compared=true) %}
{%- if opts.test %} {#- what the master would make first, which nobody can judge before #}
{%- do once.update(kubernetes_controller_coming=salt["k8s_orchestration.coming"](cfg, run.force)) %}
{%- endif %}
{%- set etcd_once = dict(once, kubernetes_controller=dict(rollout=dict(once.kubernetes_controller.rollout, ignore=plan.ignore))) %}

include:
  - kubernetes_controller.orchestrate.pki
{%- if membership.fault %}

Nobody relies on a controller or member that leaves:
{{- refused(membership.fault) }}
    - require_in:
      - sls: kubernetes_controller.orchestrate.controllers
{%- endif %}

{%- set estranged = salt["k8s_orchestration.estranged"](cfg) %}
{%- if estranged %}

The operator finds the API servers:
{{- refused(estranged) }}
    - require_in:
      - sls: kubernetes_controller.orchestrate.controllers
{%- endif %}

{%- set last = namespace(kind="salt", id="All controllers are set up at once, as nothing serves yet") %}
{%- for said in membership.said %}

Controllers, {{ loop.index }} of {{ loop.length }}:
  test.configurable_test_state:
    - result: True
    - changes: False
    - comment: {{ said | json }}
    - require:
      - sls: kubernetes_controller.orchestrate.pki
{%- endfor %}
{%- if plan.unsynced %}
{%- set last.kind, last.id = "test", "The changes on the controllers are not known yet" %}

The changes on the controllers are not known yet:
  test.show_notification:
    - text: >-
        Not known yet: {{ plan.unsynced | join(", ") }}: no modules of this version of the formula. They are synced by the
        first real run, or now by `salt -L {{ plan.unsynced | join(",") }} saltutil.sync_all`; then test again.
    - require:
      - sls: kubernetes_controller.orchestrate.controllers

{%- else %}
{%- if plan.serving and not opts.test %}

Every controller says what there is to do:
  k8s_controllers.compared:
    - controllers: {{ nodes | json }}
    - require:
      - sls: kubernetes_controller.orchestrate.pki
{%- endif %}
{%- if plan.installed %}

Every controller passes preflight and rehearsal:
  salt.state:
    - tgt: {{ nodes | json }}
    - tgt_type: list
    - sls: kubernetes_controller.rehearsal
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ once | json }}
    - require:
      - sls: kubernetes_controller.orchestrate.pki
{%- if not opts.test %}

{#- No controller runs with them yet. So the pillar of before needs no rollout. #}
A refused pillar leaves no certificates:
  k8s_pki.taken_back:
    - name: {{ cfg.pki.directory }}
    - require:
      - k8s_pki: The certificates of the cluster are as declared
    - onfail:
      - salt: Every controller passes preflight and rehearsal
{%- endif %}
{%- endif %}
{%- set ready = namespace(kind="sls", id="kubernetes_controller.orchestrate.pki") %}
{%- if plan.installed %}
{%- set ready.kind, ready.id = "salt", "Every controller passes preflight and rehearsal" %}
{%- endif %}
{%- for node in membership.leaving if cfg.endpoint.managed %}

{{ node }} leaves the address of the cluster to the others:
  salt.state:
    - tgt: {{ [node] | json }}
    - tgt_type: list
    - sls: kubernetes_controller.handover
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ once | json }}
    - require:
      - {{ ready.kind }}: {{ ready.id }}
{%- set ready.kind, ready.id = "salt", node ~ " leaves the address of the cluster to the others" %}
{%- endfor %}
{%- if not plan.serving %}

All controllers are set up at once, as nothing serves yet:
  salt.state:
    - tgt: {{ nodes | json }}
    - tgt_type: list
    - sls: kubernetes_controller
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ etcd_once | json }}
    - require:
      - {{ ready.kind }}: {{ ready.id }}
{%- else %}
{%- set last.id = ready.id %}
{%- if membership.before %}

Lost members leave etcd:
  salt.state:
    - tgt: {{ [membership.keeper] | json }}
    - tgt_type: list
    - sls: kubernetes_controller.members
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ once | json }}
    - require:
      - salt: {{ last.id }}
{%- set last.id = "Lost members leave etcd" %}
{%- endif %}
{%- for phase, order in plan.phases %}
{%- for node in order %}

{{ phase | join(", ") }} of {{ node }}:
  k8s_controllers.rolled:
    - node: {{ node }}
    - sls: {{ phase | map("regex_replace", "^", "kubernetes_controller.") | list | json }}
    - pillar: {{ (etcd_once if phase == ["etcd"] else once) | json }}
    - require:
      - {{ last.kind }}: {{ last.id }}
{%- set last.kind, last.id = "k8s_controllers", (phase | join(", ")) ~ " of " ~ node %}
{%- endfor %}
{%- endfor %}
{%- endif %}
{%- if plan.unknown %}

{#- The others know them by now. #}
New controllers share the address of the cluster:
  salt.state:
    - tgt: {{ plan.unknown | json }}
    - tgt_type: list
    - sls: kubernetes_controller.endpoint
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ dict(once, kubernetes_controller_known=true) | json }}
    - require:
      - {{ last.kind }}: {{ last.id }}
{%- set last.kind, last.id = "salt", "New controllers share the address of the cluster" %}
{%- endif %}
{%- for node in membership.leaving %}

{{ node }} is no longer a controller and is cleaned:
  salt.state:
    - tgt: {{ [node] | json }}
    - tgt_type: list
    - sls: kubernetes_controller.clean
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ once | json }}
    - require:
      - {{ last.kind }}: {{ last.id }}
{%- endfor %}
{%- if plan.serving %}
{%- if membership.after %}

{#- Also where a node could not be cleaned: no API server asks its member any more. #}
Members that are no longer declared leave etcd:
  salt.state:
    - tgt: {{ [membership.keeper] | json }}
    - tgt_type: list
    - sls: kubernetes_controller.members
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ dict(once, kubernetes_controller_release=true) | json }}
    - require:
      - {{ last.kind }}: {{ last.id }}
{%- set last.kind, last.id = "salt", "Members that are no longer declared leave etcd" %}
{%- endif %}

Every component of every controller serves:
  salt.state:
    - tgt: {{ nodes | json }}
    - tgt_type: list
    - sls: kubernetes_controller.health
    - expect_minions: True
    - queue: 9
    - test: {{ opts.test is true }}
    - pillar: {{ dict(once, kubernetes_controller_mended_before=true) | json }}
    - require:
      - {{ last.kind }}: {{ last.id }}
{%- set last.kind, last.id = "salt", "Every component of every controller serves" %}
{%- endif %}
{%- endif %}

{%- if (membership.changes or not salt["k8s_orchestration.settled"](cfg)) and last.kind == "salt" %}

The master knows that the cluster exists:
  k8s_cluster.known:
    - name: {{ cfg.pki.directory }}
    - cfg: {{ cfg | json }}
    - changed: {{ membership.changes | json }}
    - require:
      - {{ last.kind }}: {{ last.id }}
      {%- for node in membership.leaving %} {#- the next run has to know of one that could not be cleaned #}
      - salt: {{ node }} is no longer a controller and is cleaned
      {%- endfor %}
{%- endif %}

{%- if plan.workers and not plan.unsynced %}

Workers serve their present certificates:
  k8s_workers.renewed:
    - cfg: {{ cfg | json }}
    - require:
      - {{ last.kind }}: {{ last.id }}
{%- endif %}

{%- if cfg.admin.kubeconfig %}
{{- kubeconfig("The operator has a kubeconfig on the master", cfg) }}
    - require:
      - sls: kubernetes_controller.orchestrate.pki
      - {{ last.kind }}: {{ last.id }}
{%- endif %}
{%- endif %}
