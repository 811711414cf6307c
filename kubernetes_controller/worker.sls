#!jinja|yaml
{# On a worker that is a minion: the files that `salt-run k8s_rollout.worker` made for it, and kubelet and kube-proxy that have
    read them. A rollout that brings a renewed certificate names its files in `kubernetes_worker_only`. #}
{% from "kubernetes_controller/macros.jinja" import refused with context %}
{% set share = pillar.get("kubernetes_worker", {}) %}
{% set files = dict(share.items() | selectattr(0, "in", pillar.get("kubernetes_worker_only", share))) %}
{% if opts.get("disabled_requisites") | string | regex_search("\\b(require|watch|onchanges)\\b") %}

Salt's settings are safe for this worker:
{{ refused("disabled_requisites is " ~ opts.disabled_requisites ~ ", but this SLS needs require, watch and onchanges. "
            ~ "Remove them from that setting.") }}
{% elif "node.json" in share %}

Rollouts manage this node:
  test.nop: []
{% elif not files %}

The master has files for this worker:
{{ refused("This worker's pillar has no files. On the master: salt-run k8s_rollout.worker " ~ opts.id ~ " ADDRESS") }}
{% else %}
{# A worker that is served is not led to where nobody answers. Where its present server is silent, too, nothing is lost. #}
{% set server, kubeconfig = "https://(\\[.+?\\]|[^:/\\s]+):(\\d+)", "/var/lib/kubelet/kubeconfig" %}
{% set present = (salt["file.read"](kubeconfig) if salt["file.file_exists"](kubeconfig) else "") | regex_search(server) %}
{% set new = files.get("bootstrap.kubeconfig", "") | regex_search(server) %}
{% set answers = [] %}
{% for host, port in ((present, new) if present and new and present != new else ()) %}
{% do answers.append(salt["network.connect"](host.strip("[]"), port)) %}
{% endfor %}
{# Another machine with this minion ID gets the same files, and would run the pods of the same Node. #}
{% set address = none if present else files.get("kubelet.service", "") | regex_search("--node-ip=([0-9a-f.:]+)") %}
{% if address and address[0] not in salt["network.ip_addrs6" if ":" in address[0] else "network.ip_addrs"]() %}

This machine has the address of the worker:
{{ refused("The files of " ~ opts.id ~ " are for a machine with the address " ~ address[0] ~ ", which this one lacks. "
            ~ "Nothing was touched. If this machine replaces that one, drain that one and switch it off. Then run on the "
            ~ "master: salt-run k8s_rollout.worker " ~ opts.id ~ " ADDRESS") }}
{% elif answers and answers[0].result and not answers[1].result %}

The API servers answer where the new files lead:
{{ refused("The new files point to " ~ new | join(":") ~ ", but nothing responds there (" ~ answers[1].comment ~ "). "
            ~ "Nothing was touched: this worker stays with " ~ present | join(":") ~ ". If the address is right, "
            ~ "make it reachable, and run this again. If not, correct kubernetes_controller:endpoint, and run on the master: "
            ~ "salt-run k8s_rollout.worker " ~ opts.id ~ " ADDRESS") }}
{% else %}
{% for name in files %}
{% set place = "/etc/systemd/system" if name.endswith(".service") else "/etc/kubernetes" %}

{{ (place ~ "/" ~ name ~ " is the one from the master") | yaml_dquote }}:
  file.managed:
    - name: {{ (place ~ "/" ~ name) | yaml_dquote }}
    - contents_pillar: {{ ("kubernetes_worker:" ~ name) | yaml_dquote }}
    - mode: "0600"
    - makedirs: True
    - show_changes: False
{% endfor %}
{# A kubelet keeps what it once made of these files. #}
{% set kept = {"pki/kubelet-client-current.pem": "client-ca.crt", "kubeconfig": "bootstrap.kubeconfig"} %}
{% for made, source in kept.items() if source in files %}

The kubelet makes {{ made }} again:
  file.absent:
    - name: /var/lib/kubelet/{{ made }}
    - onchanges:
      - file: /etc/kubernetes/{{ source }}
{% endfor %}
{# The kubelet first. #}
{% for name in files | sort(reverse=true) if name.endswith(".service") %}

{{ (name ~ " runs with these files") | yaml_dquote }}:
  service.running:
    - name: {{ name | yaml_dquote }}
    - enable: True
    - watch:
      - file: /etc/*
    - require:
      - file: The kubelet makes *
{% endfor %}

The files of this worker are on disk:
  cmd.run:
    - name: sync --file-system /etc /var/lib
    - order: last
    - onchanges:
      - file: /etc/*
{# systemd calls a crashing kubelet running, and kube-proxy would time out waiting for its certificate. #}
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
