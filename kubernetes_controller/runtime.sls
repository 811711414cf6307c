#!jinja|yaml
{# What a kubelet needs of its machine. A rollout applies this to the nodes on which node/kubelet/machine.py misses some of it. #}
{% from "kubernetes_controller/macros.jinja" import refused with context %}
{% set manifest = pillar.get("kubernetes_worker", {}).get("node.json") %}
{% if not manifest or "k8s_node.exposed" not in salt %}

A rollout has prepared this node:
{{ refused("It lacks its files or the modules. Declare it in kubernetes_controller:workers, and run on the master: salt-run k8s_rollout.deploy") }}
{% elif salt["k8s_node.manages_runtime"]((manifest | load_json).socket) and salt["k8s_node.untrusted_plugins"]() %}

Only root can change the CNI plugins:
{{ refused(salt["k8s_node.untrusted_plugins"]()) }}
{% else %}
{% set node = manifest | load_json %}
{% set mark = "/etc/kubernetes/node/runtime" %}
{% set ipv6 = ["net.ipv6.conf.all.forwarding", "net.bridge.bridge-nf-call-ip6tables"] if node.ipv6 else [] %}
{% for path in salt["k8s_node.exposed"]() %}

{{ ("Only root can read " ~ path) | yaml_dquote }}:
  file.managed:
    - name: {{ path | yaml_dquote }}
    - user: root
    - mode: "0600"
    - replace: False
{% endfor %}
{% if salt["k8s_node.manages_runtime"](node.socket) %}

The formula manages containerd here:
  file.managed:
    - name: {{ mark }}
    - contents: kubernetes_controller has installed containerd, and manages /etc/containerd/config.toml.
    - makedirs: True

That is on disk before containerd is:
  cmd.run:
    - name: sync --file-system /etc
    - onchanges:
      - file: {{ mark }}

containerd and the CNI plugins are installed:
  pkg.installed:
    - pkgs: [containerd, containernetworking-plugins]
    - install_recommends: False
    - require:
      - cmd: That is on disk before containerd is

{# Copies, as the pods that install a network see only this directory. The one that shows them complete comes last.
   Plugins that are there already stay. #}
The CNI plugins are where pod networks expect them:
  cmd.run:
    - name: >-
        mkdir -p /opt/cni/bin && cd /opt/cni/bin && rm -rf .new && cp -rL /usr/lib/cni .new && sync --file-system . &&
        (cd .new && find . -type f ! -name loopback ! -exec test -e ../{} ';' -exec mv -t .. {} +) &&
        mv .new/loopback . && rm -r .new
    - shell: /bin/sh
    - creates: /opt/cni/bin/loopback
    - require:
      - pkg: containerd and the CNI plugins are installed
{% endif %}

kube-proxy has nftables:
  pkg.installed:
    - name: nftables
    - install_recommends: False

{# Many guides use the same file name, so it may list other modules. #}
The kernel modules are loaded at boot:
  file.append:
    - name: /etc/modules-load.d/kubernetes.conf
    - text: [overlay, br_netfilter]
    - makedirs: True

{# kmod.present fails for a module that is built into a kernel without /lib/modules. #}
The kernel modules are loaded:
  cmd.run:
    - name: modprobe --all overlay br_netfilter
    - unless: test -d /proc/sys/net/bridge && grep -qw overlay /proc/filesystems

The kernel forwards and filters the packets of pods:
  sysctl.present:
    - names: {{ ["net.ipv4.ip_forward", "net.bridge.bridge-nf-call-iptables"] + ipv6 }}
    - value: 1
    - config: /etc/sysctl.d/90-kubernetes.conf
    - require:
      - cmd: The kernel modules are loaded

The changes of this machine are on disk:
  cmd.run:
    - name: sync --file-system /etc /opt /usr
    - order: last
    - onchanges:
      - file: /etc/*
      - pkg: "*"
      - sysctl: net.*
{% endif %}
