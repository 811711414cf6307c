# The alerts that take days to fire. Evaluating all rules each minute would take too long for them.
rule_files:
  - ../../monitoring/kubernetes_controller.rules.yaml

evaluation_interval: 1h

tests:
  - name: a cluster that is installed on day 11 has nine days for its first drill
    interval: 1h
    input_series:
      - {series: 'kubernetes_controller_proven_backup_timestamp_seconds{instance="a:9100"}', values: "_x264 0x230"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="ControllerBackupUnproven"})', eval_time: 19d23h, exp_samples: []}
      - {expr: 'count(ALERTS{alertname="ControllerBackupUnproven"})', eval_time: 20d5h, exp_samples: [{labels: "{}", value: 1}]}
