#!jinja|yaml
{# Internal. Gives the components of an unfinished adoption back to the former installer's static pods or units. It is a step of
    `k8s_rollout.abandon adoption`. Downloaded releases and accounts stay.
    etcd goes first, because kubeadm's API server uses only the member on its own machine. #}
{% from "kubernetes_controller/map.jinja" import cfg, quoted, unready with context %}
{% from "kubernetes_controller/macros.jinja" import remove_backup_timer, remove_deployed_configuration %}
{% if not cfg %}
{{ unready }}
{% elif salt["k8s_adoption.stages"]().values() | reject("eq", "finishing") | list %}
{% set last = namespace(requisite="k8s_binary: The former installer's programs are back in place") %}

include:
  - kubernetes_controller.flush

The former installer's programs are back in place:
  k8s_binary.unlinked:
    - rows: {{ quoted(cfg.downloads) }}
{% if salt["file.file_exists"]("/etc/systemd/system/kubernetes-backup.timer") %}
{{ remove_backup_timer(cfg, after=last.requisite) }}
{% endif %}
{% for name in ("etcd", "kube-scheduler", "kube-controller-manager", "kube-apiserver") if name in cfg.components %}

{{ name }} runs as before the adoption:
  k8s_component.reverted:
    - name: {{ name }}
    - component: {{ quoted(cfg.components[name]) }}
    - require:
      - {{ last.requisite }}
{% set last.requisite = "k8s_component: " ~ name ~ " runs as before the adoption" %}
{% endfor %}
{{ remove_deployed_configuration(opts.root_dir, after=last.requisite) }}
{% else %}

This controller has no adoption to abandon:
  test.nop: []
{% endif %}
