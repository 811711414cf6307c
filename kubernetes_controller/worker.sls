#!jinja|yaml
{# Installs the files that `salt-run k8s_rollout.worker` made for a worker that you install yourself, and restarts kubelet and
    kube-proxy if the files change. To deliver only a renewed certificate, a rollout lists its files in kubernetes_worker_only. #}
{% from "kubernetes_controller/macros.jinja" import fail with context %}
{% set all_files = pillar.get("kubernetes_worker", {}) %}
{% set files = dict(all_files.items() | selectattr(0, "in", pillar.get("kubernetes_worker_only", all_files))) %}
{% if opts.get("disabled_requisites") | string | regex_search("\\b(require|watch|onchanges)\\b") %}

Salt's settings are safe for this worker:
{{ fail("disabled_requisites is " ~ opts.disabled_requisites ~ ", but this SLS needs require, watch and onchanges. "
        ~ "Remove them from that setting.") }}
{% elif "node.json" in all_files %}

This node is declared, so a deploy installs its files:
  test.nop: []
{% elif not files %}

The master has files for this worker:
{{ fail("This worker's pillar has no files. On the master: salt-run k8s_rollout.worker " ~ opts.id ~ " ADDRESS") }}
{% else %}
{# Do not move a worker from an API server that responds to one that does not. If neither responds, the move does no harm. #}
{% set server, kubeconfig = "https://(\\[.+?\\]|[^:/\\s]+):(\\d+)", "/var/lib/kubelet/kubeconfig" %}
{% set present = (salt["file.read"](kubeconfig) if salt["file.file_exists"](kubeconfig) else "") | regex_search(server) %}
{% set new = files.get("bootstrap.kubeconfig", "") | regex_search(server) %}
{% set probes = [] %}
{% for host, port in ((present, new) if present and new and present != new else ()) %}
{% do probes.append(salt["network.connect"](host.strip("[]"), port)) %}
{% endfor %}
{# Check the address at the first install: a second machine with this minion ID would get the same files, and run the same pods. #}
{% set address = none if present else files.get("kubelet.service", "") | regex_search("--node-ip=([0-9a-f.:]+)") %}
{% if address and address[0] not in salt["network.ip_addrs6" if ":" in address[0] else "network.ip_addrs"]() %}

This machine has the address of the worker:
{{ fail("The files of " ~ opts.id ~ " are for a machine with the address " ~ address[0] ~ ", which this one lacks. "
        ~ "Nothing was touched. If this machine replaces that one, drain that one and switch it off. Then run on the "
        ~ "master: salt-run k8s_rollout.worker " ~ opts.id ~ " ADDRESS") }}
{% elif probes and probes[0].result and not probes[1].result %}

The API responds at the worker's new endpoint:
{{ fail("The new files point to " ~ new | join(":") ~ ", but nothing responds there (" ~ probes[1].comment ~ "). "
        ~ "Nothing was touched: this worker stays with " ~ present | join(":") ~ ". If the address is right, "
        ~ "make it reachable, and run this again. If not, correct kubernetes_controller:endpoint, and run on the master: "
        ~ "salt-run k8s_rollout.worker " ~ opts.id ~ " ADDRESS") }}
{% else %}
{% for name in files %}
{% set directory = "/etc/systemd/system" if name.endswith(".service") else "/etc/kubernetes" %}

{{ (directory ~ "/" ~ name ~ " is the one from the master") | yaml_dquote }}:
  file.managed:
    - name: {{ (directory ~ "/" ~ name) | yaml_dquote }}
    - source: salt://kubernetes_controller/files/worker/from_pillar.py
    - template: py
    - context:
        file_name: {{ name | yaml_dquote }}
    - mode: "0600"
    - makedirs: True
    - show_changes: False
{% endfor %}
{# The kubelet creates its client certificate and kubeconfig only if they are missing, so delete them when their source changes. #}
{% set sources = {"pki/kubelet-client-current.pem": "client-ca.crt", "kubeconfig": "bootstrap.kubeconfig"} %}
{% for derived, source in sources.items() if source in files %}

The kubelet has no outdated {{ derived }}:
  file.absent:
    - name: /var/lib/kubelet/{{ derived }}
    - onchanges:
      - file: /etc/kubernetes/{{ source }}
{% endfor %}
{# The reverse order starts the kubelet before kube-proxy, which uses the kubelet's credentials. #}
{% for name in files | sort(reverse=true) if name.endswith(".service") %}

{{ (name ~ " runs with these files") | yaml_dquote }}:
  service.running:
    - name: {{ name | yaml_dquote }}
    - enable: True
    - watch:
      - file: /etc/*
    - require:
      - file: The kubelet has no outdated *
{% endfor %}

The files of this worker are on disk:
  cmd.run:
    - name: sync --file-system /etc /var/lib
    - order: last
    - onchanges:
      - file: /etc/*
{# Fail with the kubelet's log if it keeps crashing. systemd reports such a kubelet as running, and the start of kube-proxy would
    only time out while it waits for the certificate. #}
{% set certificate = "/var/lib/kubelet/pki/kubelet-client-current.pem" %}
{% if "kubelet.service" in files and certificate in files.get("kube-proxy.service", "") %}

The kubelet gets its client certificate:
  cmd.run:
    - name: |
        timeout 90 sh -c 'until [ -e {{ certificate }} ] || ! systemctl show -p NRestarts kubelet | grep -qx "NRestarts=[012]"
          do sleep 0.2; done'
        [ -e {{ certificate }} ] || { journalctl --unit=kubelet --lines=8 --output=cat >&2; exit 1; }
    - shell: /bin/sh
    - creates: {{ certificate }}
    - require:
      - service: kubelet.service
    - require_in:
      - service: kube-proxy.service
{% endif %}
{% endif %}
{% endif %}
