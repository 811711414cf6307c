---
# What kube-bench (https://github.com/aquasecurity/kube-bench) has to know of a controller of this formula.
# It takes the place of kube-bench's own cfg/config.yaml; how to run it is in docs/cis.md. The paths are those of the
# default pillar: `conf_dir` of each component and `etcd:data_dir`, where you moved them, have to be moved here, too.
# The specification that the benchmark means by "pod specification file" is the systemd unit; the flags are in the
# generation's `start`, and kube-bench reads them off the running process.
master:
  components: [apiserver, scheduler, controllermanager, etcd, kubelet]
  apiserver:
    bins: [kube-apiserver]
    confs:
      - /etc/systemd/system/kube-apiserver.service
    defaultconf: /etc/systemd/system/kube-apiserver.service
  scheduler:
    bins: [kube-scheduler]
    confs:
      - /etc/systemd/system/kube-scheduler.service
    defaultconf: /etc/systemd/system/kube-scheduler.service
    kubeconfig:
      - /var/lib/kube-scheduler/live/kubeconfig
    defaultkubeconfig: /var/lib/kube-scheduler/live/kubeconfig
  controllermanager:
    bins: [kube-controller-manager, kube-controller]
    confs:
      - /etc/systemd/system/kube-controller-manager.service
    defaultconf: /etc/systemd/system/kube-controller-manager.service
    kubeconfig:
      - /var/lib/kube-controller-manager/live/kubeconfig
    defaultkubeconfig: /var/lib/kube-controller-manager/live/kubeconfig
  etcd: &etcd
    optional: true    # an external one is judged where it runs
    bins: [etcd]
    datadirs:
      - /var/lib/etcd
    confs:
      - /etc/systemd/system/etcd.service
    defaultconf: /etc/systemd/system/etcd.service
    defaultdatadir: /var/lib/etcd
  kubelet:
    optional: true    # a controller has none; two manual checks name it
    bins: [kubelet]

etcd:
  components: [etcd]
  etcd: *etcd

controlplane:
  components: [apiserver]
  apiserver:
    bins: [kube-apiserver]

node:
  components: [kubelet, proxy]
  kubelet:
    bins: [kubelet]
    defaultconf: /etc/kubernetes/kubelet.yaml
    defaultsvc: /etc/systemd/system/kubelet.service
    defaultkubeconfig: /var/lib/kubelet/kubeconfig
    defaultcafile: /etc/kubernetes/client-ca.crt
  proxy:
    optional: true
    bins: [kube-proxy]
    defaultconf: /etc/kubernetes/kube-proxy.yaml
    defaultkubeconfig: /var/lib/kubelet/kubeconfig

policies:
  components: []
managedservices:
  components: []

version_mapping:
  "1.35": cis-1.12
  "1.36": cis-1.12
  "1.37": cis-1.12

target_mapping:
  cis-1.12: [master, etcd, controlplane, node]
