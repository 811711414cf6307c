# A part of Prometheus' configuration for three controllers and two workers, to be merged into yours: docs/monitoring.md.
# A test runs a real Prometheus with it against three controllers.
rule_files:
  - /etc/prometheus/kubernetes_controller.rules.yaml

scrape_configs:
  # The node exporter. It has what `k8s_health.metrics` wrote, and the machine's own disk, memory and clock.
  - job_name: controller
    static_configs:
      - targets: ["10.8.0.101:9100", "10.8.0.102:9100", "10.8.0.103:9100"]

  # The workers' node exporters, with what `k8s_node.metrics` wrote. Leave this job out if you have no workers.
  - job_name: worker
    static_configs:
      - targets: ["10.8.0.201:9100", "10.8.0.202:9100"]

  # etcd on a port that has nothing but metrics. Its client port would give the data away with them.
  - job_name: etcd
    static_configs:
      - targets: ["10.8.0.101:2381", "10.8.0.102:2381", "10.8.0.103:2381"]

  # What follows needs a certificate of the group system:monitoring, which may read metrics and health, and nothing else.
  - job_name: kube-apiserver
    scheme: https
    tls_config: &tls
      ca_file: /etc/prometheus/kubernetes_controller/kubernetes-ca.crt
      cert_file: /etc/prometheus/kubernetes_controller/monitoring.crt
      key_file: /etc/prometheus/kubernetes_controller/monitoring.key
    static_configs:
      - targets: ["10.8.0.101:6443", "10.8.0.102:6443", "10.8.0.103:6443"]

  - job_name: kube-controller-manager
    scheme: https
    tls_config:
      <<: *tls
      server_name: kube-controller-manager # its certificate has no address
    static_configs:
      - targets: ["10.8.0.101:10257", "10.8.0.102:10257", "10.8.0.103:10257"]

  - job_name: kube-scheduler
    scheme: https
    tls_config:
      <<: *tls
      server_name: kube-scheduler # its certificate has no address
    static_configs:
      - targets: ["10.8.0.101:10259", "10.8.0.102:10259", "10.8.0.103:10259"]
