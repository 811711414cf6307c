# Alerts for the cluster. `severity: page` wakes somebody: clients notice, or will within hours.
# Each annotation `run` is the command to begin with, on the salt-master. What an alert means is in docs/monitoring.md.
# kubernetes_controller_* come from `k8s_health.metrics` on each controller and `k8s_node.metrics` on each node;
# etcd_* from etcd itself.
groups:
  - name: kubernetes_controller
    rules:
      - alert: ControllerCheckFails
        expr: kubernetes_controller_healthy{check!~"certificates of .*|last (renewal|upload|master-backup|drill|.* attempt)"} == 0
        for: 3m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: the check {{ $labels.check }} fails"
          run: salt-run k8s_rollout.status

      - alert: ControllerAddressHolderCount
        expr: kubernetes_controller_endpoint_holders != 1
        for: 3m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} machines hold the shared address {{ $labels.address }}, expected 1"
          run: salt-run k8s_rollout.status

      - alert: ControllerHealthUnknown
        expr: >-
          time() - kubernetes_controller_asked_timestamp_seconds > 600
          or up{job="controller"} == 0
          or absent(kubernetes_controller_asked_timestamp_seconds)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: no health report for 10 minutes"
          run: salt-run k8s_rollout.status

      - alert: ControllerCertificateEnds
        expr: kubernetes_controller_healthy{check=~"certificates of .*"} == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.check }} expire soon"
          run: salt-run k8s_rollout.renew

      - alert: ControllerCertificateEnded
        expr: kubernetes_controller_certificate_remaining_seconds < 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.file }} of {{ $labels.component }} has expired"
          run: salt-run k8s_rollout.renew

      - alert: ControllerCAEnds
        expr: kubernetes_controller_certificate_remaining_seconds{file=~".*ca.*[.]crt"} < 180 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: a CA in {{ $labels.file }} of {{ $labels.component }} expires within half a year"
          run: salt-run k8s_rollout.rotate_ca all test=True

      - alert: ControllerChangeFailed
        expr: kubernetes_controller_failed == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: the change of {{ $labels.component }} failed its gate; the old generation serves"
          run: salt-run k8s_rollout.last

      - alert: ControllerRolloutStands
        expr: (kubernetes_controller_cut_off + kubernetes_controller_pending > 0) unless kubernetes_controller_failed == 1
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.component }} has differed from the pillar for a day"
          run: salt-run k8s_rollout.plan

      - alert: ControllerReleasesDiffer
        expr: count by (component) (count by (component, release) (kubernetes_controller_release_info)) > 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "the controllers have run {{ $value }} releases of {{ $labels.component }} for an hour"
          run: salt-run k8s_rollout.plan

      - alert: ControllerBackupUnproven
        # 0 says that none was proven yet, which counts once it has lasted for nine days.
        expr: >-
          time() - (max(kubernetes_controller_proven_backup_timestamp_seconds) != 0) > 9 * 86400
          or max(kubernetes_controller_proven_backup_timestamp_seconds) == 0
          and max(kubernetes_controller_proven_backup_timestamp_seconds offset 9d) == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: no backup of the last nine days has passed a drill
          run: salt-run k8s_rollout.drill

      - alert: ControllerTaskOverdue
        expr: time() > kubernetes_controller_task_due_timestamp_seconds
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: the scheduled {{ $labels.task }} is overdue"
          run: salt-run k8s_rollout.status

      - alert: ControllerTaskFailed
        expr: kubernetes_controller_task_failed == 1
        for: 20m # another controller repeats a backup after 15 minutes
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: the last scheduled {{ $labels.task }} failed or timed out"
          run: salt-run k8s_rollout.status

      - alert: ControllerDiskFillsUp
        expr: kubernetes_controller_free_bytes < 2 ^ 30
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize1024 }}B are free in {{ $labels.directory }}"
          run: salt-run k8s_rollout.status

  - name: nodes
    rules:
      - alert: WorkersAllNotReady
        expr: max without (instance, node) (kubernetes_controller_node_ready) == 0
        for: 3m
        labels: {severity: page}
        annotations:
          summary: no node is ready, so no pod can start
          run: salt-run k8s_rollout.status

      - alert: WorkerNotReady
        expr: max without (instance) (kubernetes_controller_node_ready) == 0
        for: 20m # longer than a reboot may take
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node }} is not ready"
          run: salt-run k8s_rollout.status

      - alert: WorkerStartsNoPods
        expr: min without (instance) (kubernetes_controller_node_sandbox_failing) == 1
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "pods on {{ $labels.node }} cannot get a sandbox"
          run: salt-run k8s_rollout.status

      - alert: WorkerCheckFails
        expr: kubernetes_controller_node_healthy == 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.node }}: the check {{ $labels.check }} fails"
          run: salt-run k8s_rollout.status

      # A failure counts only if no network policy may explain it, and if the pod responds to its own node. `*` stands for a
      # policy of the whole cluster. Each failure of `pod traffic` also speaks against the node at the other end. A DNS server
      # that is down has its own alert.
      - alert: WorkerTrafficFails
        expr: >-
          max by (node, check) (
            (
              kubernetes_controller_node_traffic_passed
              or label_replace(
                label_replace(kubernetes_controller_node_traffic_passed{check="pod traffic"}, "node", "$1", "peer", "(.*)"),
                "check", "inbound traffic", "", ""
              )
            ) unless on (pod_namespace) kubernetes_controller_namespace_restricted
            unless on (peer_namespace)
              label_replace(kubernetes_controller_namespace_restricted, "peer_namespace", "$1", "pod_namespace", "(.*)")
            unless on (peer, peer_namespace) kubernetes_controller_node_pod_deaf
          ) == 0
          unless on () kubernetes_controller_namespace_restricted{pod_namespace="*"}
          unless on (node, check) kubernetes_controller_node_traffic_passed == 1
          unless on (check) (
            kubernetes_controller_node_traffic_passed{check="names"} unless on () kubernetes_controller_dns_ready_endpoints > 0
          )
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.node }}: its pods fail the check {{ $labels.check }}"
          run: salt-run k8s_rollout.status

      - alert: WorkerUnreachable
        expr: min without (instance, check) (kubernetes_controller_node_check_passed{check="logs"}) == 0
        for: 20m # longer than a reboot may take
        labels: {severity: ticket}
        annotations:
          summary: "an API server cannot reach the kubelet of {{ $labels.node }}"
          run: salt-run k8s_rollout.status

      - alert: WorkerAtRisk
        expr: kubernetes_controller_node_at_risk == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node }}: the check {{ $labels.check }} fails, so a restart or a deploy may break the node"
          run: salt-run k8s_rollout.status

      - alert: WorkersWithoutDNS
        expr: max without (instance) (kubernetes_controller_dns_ready_endpoints) == 0
        for: 3m
        labels: {severity: page}
        annotations:
          summary: the cluster's DNS Service has no ready endpoint, so pods cannot resolve names
          run: salt-run k8s_rollout.status

      - alert: WorkersDNSDegraded
        expr: max without (instance) (kubernetes_controller_coredns_healthy) == 0
        for: 20m # longer than a change takes
        labels: {severity: ticket}
        annotations:
          summary: "CoreDNS fails the check {{ $labels.check }}"
          run: salt-run k8s_rollout.status

      - alert: WorkersIgnorePolicies
        expr: >-
          count without (instance, node) (kubernetes_controller_node_enforces_policies == 0)
          and on () kubernetes_controller_namespace_restricted
          and on () kubernetes_controller_network_policy_wanted == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "the cluster has NetworkPolicies, but {{ $value }} of its nodes do not enforce them"
          run: salt-run k8s_rollout.status

      - alert: WorkersFileUnproven
        expr: min without (instance) (kubernetes_controller_file_unproven) == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "the file objects:{{ $labels.file }} was applied, but no deploy has seen it work"
          run: salt-run k8s_rollout.status

      - alert: WorkerHealthUnknown
        expr: time() - kubernetes_controller_node_asked_timestamp_seconds > 600
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node }}: its minion has stopped reporting"
          run: salt-run k8s_rollout.status

      - alert: WorkerCertificateEnds
        expr: kubernetes_controller_node_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node }}: the kubelet's certificate expires within two weeks"
          run: salt-run k8s_rollout.renew

  - name: etcd
    rules:
      - alert: EtcdHasNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: this member of etcd sees no leader, so nothing can be written through it"
          run: salt-run k8s_rollout.status

      - alert: EtcdQuorumAtRisk
        expr: >-
          sum by (job) (up{job="etcd"}) < count by (job) (up{job="etcd"})
          and sum by (job) (up{job="etcd"}) <= floor(count by (job) (up{job="etcd"}) / 2) + 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "only {{ $value }} members of etcd respond; if one more fails, etcd accepts no writes"
          run: salt-run k8s_rollout.status

      - alert: EtcdChangesItsLeader
        expr: increase(etcd_server_leader_changes_seen_total[1h]) > 5
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: etcd changed its leader {{ $value | humanize }} times in an hour"
          run: salt-run k8s_rollout.status

      - alert: EtcdIsNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: etcd uses {{ $value | humanizePercentage }} of its quota, and takes no writes at 100%"
          run: salt-run k8s_rollout.defragment

      - alert: EtcdDiskIsSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: 1% of the syncs of etcd's write-ahead log take over {{ $value | humanizeDuration }}"
          run: salt-run k8s_rollout.status
