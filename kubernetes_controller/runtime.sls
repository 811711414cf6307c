#!jinja|yaml
{# Prepares a node for its kubelet: containerd, CNI plugins, packages and kernel settings. A rollout applies this to each node
    whose survey reports one of them as missing. #}
{% from "kubernetes_controller/macros.jinja" import fail with context %}
{% set manifest = pillar.get("kubernetes_worker", {}).get("node.json") %}
{% set needs = salt["k8s_node.needs"]() if manifest and "k8s_node.needs" in salt else {} %}
{% if not needs %}

This node has its files and modules from the master:
{{ fail("This node lacks its files from the master, or the formula's modules. Declare the node in "
        ~ "kubernetes_controller:workers, and run on the master: salt-run k8s_rollout.deploy") }}
{% elif needs.error %}

Only root can change the CNI plugins:
{{ fail(needs.error) }}
{% else %}
{% set mark = "/etc/kubernetes/node/runtime" %}
{% for path in needs.exposed %}

{{ ("Only root can read " ~ path) | yaml_dquote }}:
  file.managed:
    - name: {{ path | yaml_dquote }}
    - user: root
    - mode: "0600"
    - replace: False
{% endfor %}
{% if needs.needrestart %}

needrestart does not restart kubelet, kube-proxy or containerd:
  file.managed:
    - name: /etc/needrestart/conf.d/kubernetes_node.conf
    - contents: {{ needs.needrestart | yaml_dquote }}
    - mode: "0644"
    - makedirs: True
    - order: 1
{% endif %}
{% if needs.containerd %}
{# The mark comes first. After a power cut, a containerd without it would pass for one that somebody else has installed. #}

containerd is marked as managed by the formula:
  file.managed:
    - name: {{ mark }}
    - contents: kubernetes_controller has installed containerd, and manages /etc/containerd/config.toml.
    - makedirs: True

The mark of containerd is on disk:
  cmd.run:
    - name: sync --file-system /etc
    - onchanges:
      - file: {{ mark }}

{# A downloaded containerd needs the package, too: it runs in the package's unit, which has the package's programs in its PATH. #}
containerd is installed:
  pkg.installed:
    - pkgs: [containerd, containernetworking-plugins]
    - install_recommends: False
    - require:
      - cmd: The mark of containerd is on disk
{% endif %}

The packages for kube-proxy, the gate and pod networks are installed:
  pkg.installed:
    - pkgs: {{ (["nftables"] + needs.packages + (["containernetworking-plugins"] if needs.plugins else [])) | unique | list | json }}
    - install_recommends: False
{% if needs.plugins %}

The CNI plugins are where pod networks expect them:
  k8s_cni.installed:
    - require:
      - pkg: The packages for kube-proxy, the gate and pod networks are installed
{% endif %}

{# Many guides use the same file name, so the file may already list other modules, which must stay. #}
The kernel modules are loaded at boot:
  file.append:
    - name: /etc/modules-load.d/kubernetes.conf
    - text: {{ needs.modules | json }}
    - makedirs: True

{# kmod.present fails for a module that is built into a kernel without /lib/modules. #}
The kernel modules are loaded:
  cmd.run:
    - name: modprobe --all {{ needs.modules | join(" ") }}
    - unless: test -d /proc/sys/net/bridge && test -e /proc/sys/net/netfilter/nf_conntrack_count && grep -qw overlay /proc/filesystems
{% for name, value in needs.sysctls.items() %}

The kernel setting {{ name }} has the value that pods need:
  sysctl.present:
    - name: {{ name }}
    - value: {{ value }}
    - config: /etc/sysctl.d/90-kubernetes.conf
    - require:
      - cmd: The kernel modules are loaded
{% endfor %}

The changes of this machine are on disk:
  cmd.run:
    - name: sync --file-system /etc /opt /usr
    - order: last
    - onchanges:
      - file: /etc/*
      - pkg: "*"
      - sysctl: "*"
{% endif %}
