# What the shipped alerts say to these values, for `promtool test rules`. In the first test all is well, and none may fire.
rule_files:
  - ../../monitoring/kubernetes_controller.rules.yaml

evaluation_interval: 1m

tests:
  - name: a healthy cluster is silent
    interval: 1m
    input_series:
      - {series: 'up{job="controller", instance="a:9100"}', values: "1x1500"}
      - {series: 'up{job="etcd", instance="a:2381"}', values: "1x1500"}
      - {series: 'up{job="etcd", instance="b:2381"}', values: "1x1500"}
      - {series: 'up{job="etcd", instance="c:2381"}', values: "1x1500"}
      - {series: 'kubernetes_controller_healthy{instance="a:9100", check="kube-apiserver"}', values: "1x1500"}
      - {series: 'kubernetes_controller_asked_timestamp_seconds{instance="a:9100"}', values: "0+60x1500"}
      - {series: 'kubernetes_controller_endpoint_holders{instance="a:9100", address="10.8.0.100"}', values: "1x1500"}
      - {series: 'kubernetes_controller_proven_backup_timestamp_seconds{instance="a:9100"}', values: "0x1500"}
      - {series: 'kubernetes_controller_task_due_timestamp_seconds{instance="a:9100", task="renewal"}', values: "93600x1500"}
      - {series: 'kubernetes_controller_task_failed{instance="a:9100", task="backup"}', values: "0x1500"}
      - {series: 'kubernetes_controller_pending{instance="a:9100", component="etcd"}', values: "0x1500"}
      - {series: 'kubernetes_controller_cut_off{instance="a:9100", component="etcd"}', values: "0x1500"}
      - {series: 'kubernetes_controller_failed{instance="a:9100", component="etcd"}', values: "0x1500"}
      - series: 'kubernetes_controller_free_bytes{instance="a:9100", component="etcd", directory="/var/lib/etcd"}'
        values: "4000000000x1500"
      - {series: 'kubernetes_controller_release_info{instance="a:9100", component="etcd", release="3.7.3"}', values: "1x1500"}
      - {series: 'kubernetes_controller_release_info{instance="b:9100", component="etcd", release="3.7.3"}', values: "1x1500"}
      - series: 'kubernetes_controller_certificate_remaining_seconds{instance="a:9100", component="etcd", file="ca.crt"}'
        values: "31536000x1500"
      - {series: 'etcd_server_has_leader{instance="a:2381"}', values: "1x1500"}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a:2381"}', values: "1x1500"}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{instance="a:2381"}', values: "1000x1500"}
      - {series: 'etcd_server_quota_backend_bytes{instance="a:2381"}', values: "2000x1500"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a:2381", le="0.008"}', values: "0+100x1500"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a:2381", le="+Inf"}', values: "0+100x1500"}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 1500m, exp_samples: []}

  - name: the master's backup wakes nobody
    interval: 1m
    input_series:
      - {series: 'kubernetes_controller_healthy{instance="a:9100", check="last master-backup"}', values: "0x10"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="ControllerCheckFails"})', eval_time: 10m, exp_samples: []}

  - name: each fault fires its own alert
    interval: 1m
    input_series:
      - {series: 'up{job="controller", instance="a:9100"}', values: "1x1500"}
      - {series: 'up{job="controller", instance="b:9100"}', values: "0x1500"}
      - {series: 'up{job="etcd", instance="a:2381"}', values: "1x1500"}
      - {series: 'up{job="etcd", instance="b:2381"}', values: "0x1500"}
      - {series: 'up{job="etcd", instance="c:2381"}', values: "1x1500"}
      - {series: 'kubernetes_controller_healthy{instance="a:9100", check="kube-apiserver"}', values: "0x1500"}
      - {series: 'kubernetes_controller_healthy{instance="a:9100", check="certificates of etcd"}', values: "0x1500"}
      - {series: 'kubernetes_controller_asked_timestamp_seconds{instance="a:9100"}', values: "0x1500"}
      - {series: 'kubernetes_controller_endpoint_holders{instance="a:9100", address="10.8.0.100"}', values: "3x1500"}
      - {series: 'kubernetes_controller_proven_backup_timestamp_seconds{instance="a:9100"}', values: "-800000x1500"}
      - {series: 'kubernetes_controller_task_due_timestamp_seconds{instance="a:9100", task="renewal"}', values: "600x1500"}
      - {series: 'kubernetes_controller_task_failed{instance="a:9100", task="backup"}', values: "1x1500"}
      - {series: 'kubernetes_controller_healthy{instance="a:9100", check="last renewal"}', values: "0x1500"}
      - {series: 'kubernetes_controller_healthy{instance="a:9100", check="last backup attempt"}', values: "0x1500"}
      - {series: 'kubernetes_controller_pending{instance="a:9100", component="etcd"}', values: "1x1500"}
      - {series: 'kubernetes_controller_cut_off{instance="a:9100", component="etcd"}', values: "0x1500"}
      - {series: 'kubernetes_controller_failed{instance="a:9100", component="etcd"}', values: "0x1500"}
      - {series: 'kubernetes_controller_pending{instance="a:9100", component="kube-apiserver"}', values: "1x1500"}
      - {series: 'kubernetes_controller_cut_off{instance="a:9100", component="kube-apiserver"}', values: "0x1500"}
      - {series: 'kubernetes_controller_failed{instance="a:9100", component="kube-apiserver"}', values: "1x1500"}
      - series: 'kubernetes_controller_free_bytes{instance="a:9100", component="etcd", directory="/var/lib/etcd"}'
        values: "500000000x1500"
      - {series: 'kubernetes_controller_release_info{instance="a:9100", component="etcd", release="3.7.3"}', values: "1x1500"}
      - {series: 'kubernetes_controller_release_info{instance="b:9100", component="etcd", release="3.6.1"}', values: "1x1500"}
      - series: 'kubernetes_controller_certificate_remaining_seconds{instance="a:9100", component="etcd", file="ca.crt"}'
        values: "864000x1500"
      - series: 'kubernetes_controller_certificate_remaining_seconds{instance="a:9100", component="etcd", file="peer.crt"}'
        values: "-86400x1500"
      - {series: 'etcd_server_has_leader{instance="a:2381"}', values: "0x1500"}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a:2381"}', values: "0+1x1500"}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{instance="a:2381"}', values: "1900x1500"}
      - {series: 'etcd_server_quota_backend_bytes{instance="a:2381"}', values: "2000x1500"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a:2381", le="0.128"}', values: "0+50x1500"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a:2381", le="0.256"}', values: "0+100x1500"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a:2381", le="+Inf"}', values: "0+100x1500"}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1490m
        exp_samples:
          - {labels: '{alertname="ControllerAddressHolderCount"}', value: 1}
          - {labels: '{alertname="ControllerBackupUnproven"}', value: 1}
          - {labels: '{alertname="ControllerCAEnds"}', value: 1}
          - {labels: '{alertname="ControllerCertificateEnded"}', value: 1}
          - {labels: '{alertname="ControllerCertificateEnds"}', value: 1}
          - {labels: '{alertname="ControllerChangeFailed"}', value: 1}
          - {labels: '{alertname="ControllerCheckFails"}', value: 1}
          - {labels: '{alertname="ControllerDiskFillsUp"}', value: 1}
          - {labels: '{alertname="ControllerHealthUnknown"}', value: 2}
          - {labels: '{alertname="ControllerReleasesDiffer"}', value: 1}
          - {labels: '{alertname="ControllerRolloutStands"}', value: 1}
          - {labels: '{alertname="ControllerTaskFailed"}', value: 1}
          - {labels: '{alertname="ControllerTaskOverdue"}', value: 1}
          - {labels: '{alertname="EtcdChangesItsLeader"}', value: 1}
          - {labels: '{alertname="EtcdDiskIsSlow"}', value: 1}
          - {labels: '{alertname="EtcdHasNoLeader"}', value: 1}
          - {labels: '{alertname="EtcdIsNearlyFull"}', value: 1}
          - {labels: '{alertname="EtcdQuorumAtRisk"}', value: 1}
    alert_rule_test:
      - alertname: ControllerCheckFails
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: page, instance: "a:9100", check: kube-apiserver}
            exp_annotations:
              summary: "a:9100: the check kube-apiserver fails"
              run: salt-run k8s_rollout.status

  - name: a handover of the shared address is silent, a lasting lack of a holder is not
    interval: 1m
    input_series:
      - {series: 'kubernetes_controller_endpoint_holders{instance="a:9100", address="10.8.0.100"}', values: "1 0 2 1 1 0x5"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="ControllerAddressHolderCount", alertstate="firing"})', eval_time: 2m, exp_samples: []}
      - expr: 'count(ALERTS{alertname="ControllerAddressHolderCount", alertstate="firing"})'
        eval_time: 9m
        exp_samples: [{labels: "{}", value: 1}]

  - name: a node that tells nothing at all is noticed
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ControllerHealthUnknown"}', value: 1}

  - name: of a broken and a healthy node, only the first alerts
    interval: 1m
    input_series:
      - {series: 'kubernetes_controller_node_ready{instance="a:9100", node="w1"}', values: "0x90"}
      - {series: 'kubernetes_controller_node_ready{instance="b:9100", node="w1"}', values: "0x90"}
      - {series: 'kubernetes_controller_node_ready{instance="a:9100", node="w2"}', values: "1x80 0x10"}
      - {series: 'kubernetes_controller_node_sandbox_failing{instance="a:9100", node="w1"}', values: "1x90"}
      - {series: 'kubernetes_controller_node_sandbox_failing{instance="a:9100", node="w2"}', values: "0x90"}
      - {series: 'kubernetes_controller_node_healthy{node="w1", check="kube-proxy"}', values: "0x90"}
      - {series: 'kubernetes_controller_node_healthy{node="w2", check="kube-proxy"}', values: "1x90"}
      - {series: 'kubernetes_controller_node_at_risk{node="w1", check="swap"}', values: "1x90"}
      - {series: 'kubernetes_controller_node_at_risk{node="w2", check="swap"}', values: "0x90"}
      - {series: 'kubernetes_controller_node_check_passed{instance="a:9100", node="w1", check="logs"}', values: "0x90"}
      - {series: 'kubernetes_controller_node_check_passed{instance="b:9100", node="w1", check="logs"}', values: "1x90"}
      - {series: 'kubernetes_controller_node_check_passed{instance="a:9100", node="w2", check="logs"}', values: "1x90"}
      - {series: 'kubernetes_controller_dns_ready_endpoints{instance="a:9100"}', values: "1x80 0x10"}
      - {series: 'kubernetes_controller_node_asked_timestamp_seconds{node="w1"}', values: "0x90"}
      - {series: 'kubernetes_controller_node_asked_timestamp_seconds{node="w2"}', values: "0+60x90"}
      - {series: 'kubernetes_controller_node_certificate_expiry_timestamp_seconds{node="w1"}', values: "86400x90"}
      - {series: 'kubernetes_controller_node_certificate_expiry_timestamp_seconds{node="w2"}', values: "8640000x90"}
    promql_expr_test:
      - expr: 'count by (alertname, node) (ALERTS{alertname=~"Worker.+", alertstate="firing"})'
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="WorkerAtRisk", node="w1"}', value: 1}
          - {labels: '{alertname="WorkerCertificateEnds", node="w1"}', value: 1}
          - {labels: '{alertname="WorkerCheckFails", node="w1"}', value: 1}
          - {labels: '{alertname="WorkerHealthUnknown", node="w1"}', value: 1}
          - {labels: '{alertname="WorkerNotReady", node="w1"}', value: 1}
          - {labels: '{alertname="WorkerStartsNoPods", node="w1"}', value: 1}
          - {labels: '{alertname="WorkerUnreachable", node="w1"}', value: 1}
      - expr: 'count(ALERTS{alertname="WorkersWithoutDNS", alertstate="firing"})'
        eval_time: 88m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: 'count(ALERTS{alertname="WorkersAllNotReady", alertstate="firing"})'
        eval_time: 88m
        exp_samples: [{labels: "{}", value: 1}]

  - name: add-ons that do not work alert once, and a change that ends in time does not
    interval: 1m
    input_series:
      - {series: 'kubernetes_controller_coredns_healthy{instance="a:9100", check="pods"}', values: "0x90"}
      - {series: 'kubernetes_controller_coredns_healthy{instance="b:9100", check="pods"}', values: "0x90"}
      - {series: 'kubernetes_controller_coredns_healthy{instance="a:9100", check="last change"}', values: "1x59 0x15 1x15"}
      - {series: 'kubernetes_controller_file_unproven{instance="a:9100", file="shop"}', values: "1x90"}
      - {series: 'kubernetes_controller_file_unproven{instance="b:9100", file="shop"}', values: "1x90"}
      - {series: 'kubernetes_controller_file_unproven{instance="a:9100", file="slow"}', values: "0x39 1x40 0x10"}
    promql_expr_test:
      - expr: 'count by (check) (ALERTS{alertname="WorkersDNSDegraded", alertstate="firing"})'
        eval_time: 74m
        exp_samples: [{labels: '{check="pods"}', value: 1}]
      - expr: 'count by (file) (ALERTS{alertname="WorkersFileUnproven", alertstate="firing"})'
        eval_time: 74m
        exp_samples: [{labels: '{file="shop"}', value: 1}]

  - name: nodes without kube-router alert only while there are policies that the pillar does not ignore
    interval: 1m
    input_series:
      - {series: 'kubernetes_controller_node_enforces_policies{instance="w1:9100", node="w1"}', values: "0x299 1x100"}
      - {series: 'kubernetes_controller_node_enforces_policies{instance="w2:9100", node="w2"}', values: "0x299 1x100"}
      - {series: 'kubernetes_controller_node_enforces_policies{instance="w3:9100", node="w3"}', values: "1x400"}
      - {series: 'kubernetes_controller_namespace_restricted{instance="a:9100", pod_namespace="bank"}', values: "_x80 1x320"}
      - {series: 'kubernetes_controller_network_policy_wanted{instance="a:9100"}', values: "1x79 0x79 1x240"}
    promql_expr_test:
      - {expr: &ignored 'count(ALERTS{alertname="WorkersIgnorePolicies", alertstate="firing"})', eval_time: 70m, exp_samples: []}
      - {expr: *ignored, eval_time: 150m, exp_samples: []}
      - {expr: *ignored, eval_time: 290m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: *ignored, eval_time: 390m, exp_samples: []}

  - name: lost traffic alerts for the node at fault, unless a policy may explain it
    interval: 1m
    input_series:
      - {series: 'kubernetes_controller_namespace_restricted{instance="a:9100", pod_namespace="bank"}', values: "1x30"}
      - {series: 'kubernetes_controller_node_traffic_passed{node="w3", check="names", pod_namespace="shop"}', values: "0x30"}
      - series: >-
          kubernetes_controller_node_traffic_passed{instance="w1:9100", node="w1", check="Services",
          pod_namespace="shop", peer="", peer_namespace=""}
        values: 0x30
      - series: >-
          kubernetes_controller_node_traffic_passed{instance="w2:9100", node="w2", check="Services",
          pod_namespace="bank", peer="", peer_namespace=""}
        values: 0x30
      - series: >-
          kubernetes_controller_node_traffic_passed{instance="w2:9100", node="w2", check="pod traffic",
          pod_namespace="shop", peer="w1", peer_namespace="shop"}
        values: 0x30
      - series: >-
          kubernetes_controller_node_traffic_passed{instance="w2:9100", node="w2", check="pod traffic",
          pod_namespace="shop", peer="w3", peer_namespace="shop"}
        values: 1x30
      - series: >-
          kubernetes_controller_node_traffic_passed{instance="w3:9100", node="w3", check="pod traffic",
          pod_namespace="shop", peer="w2", peer_namespace="bank"}
        values: 0x30
      # The only target on w5 drops packets itself.
      - series: >-
          kubernetes_controller_node_traffic_passed{instance="w4:9100", node="w4", check="pod traffic",
          pod_namespace="shop", peer="w5", peer_namespace="machines"}
        values: 0x30
      - series: kubernetes_controller_node_pod_deaf{instance="w5:9100", peer="w5", peer_namespace="machines"}
        values: 1x30
    promql_expr_test:
      - expr: 'count by (node, check) (ALERTS{alertname="WorkerTrafficFails", alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{node="w1", check="Services"}', value: 1}
          - {labels: '{node="w1", check="inbound traffic"}', value: 1}
