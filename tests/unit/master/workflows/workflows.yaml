# The steps of each workflow, in their order. A case starts from a healthy cluster of c1, c2 and c3, unless it says otherwise:
#   founded: the controllers of that cluster ([] for none)    before: its pillar
#   nodes, pillar: what is declared now                       workers: that have joined; w1 is a minion
#   stopped, lost, silent, leader, etcd_full: what has happened to it
#   updated: workers on which the operator has run the commands that those earlier ones printed
#   backup_error: why no backup can be made                 leftovers: the days that kubeadm's certificates have left
#   earlier: commands that ran before                         responses: of the nodes, by function
# Scheduled backups are off, unless a case has them.
# A step is a subclass of Step, or "SLS on NODES" with what the nodes get beside their pillar. Lists may be nested.
parts:
  - &certificates [Survey, IssueCertificates, AwaitCertificates]
  - &planned [Survey, CheckPlan, IssueCertificates, AwaitCertificates]
  - &record [WriteKubeconfig, RecordConfiguration]
  - &record-edits [WriteKubeconfig, KeepOnControllers, RecordConfiguration]
  - &rehearsal [rehearsal on c1 c2 c3, KeepCertificates]
  - &rehearsal-and-backup [rehearsal on c1 c2 c3, BackUpFirst required, KeepCertificates]
  - &etcd [etcd on c1, etcd on c2, etcd on c3]
  - &apiservers [apiserver on c1, apiserver on c2, apiserver on c3]
  - &clients [clients on c1, clients on c2, clients on c3]
  - &health health on c1 c2 c3 (repaired)
  - &rollout [*certificates, *rehearsal, *etcd, *apiservers, *clients, *health, *record]
  - &idle-rollout [*certificates, *rehearsal, *apiservers, *health, *record]
  - &deploy-of-a-flag [*planned, *rehearsal, *apiservers, *health, *record-edits, Report]
  - &trust [Begin, AdvanceRotation trust, *rollout]
  - &sign [AdvanceRotation sign, *rollout]
  - &drop [AdvanceRotation drop, *rollout, AdvanceRotation end]
  - &begin [Survey, health on c1 c2 c3, BackUpFirst required]
  - &begin-with-nodes [Survey, health on c1 c2 c3, SurveyNodes, CheckCredentials, BackUpFirst required]
  - &drop-with-nodes [CheckCredentials, AdvanceRotation drop, *rollout, ReportCutOff, AdvanceRotation end]
  - &roll [SurveyNodes, AnnounceWaves, RecordBaseline, ApplyChange, CheckNode, KeepChange, Report]
  - &upgrade {release: 1.37.3, etcd: {settings: {snapshot-count: 5000}}}
  - &flag {apiserver: {settings: {v: 3}}}
  - &endpoint {endpoint: {managed: true, address: 10.8.0.100}}
  - &scheduled {backups: {schedule: daily}}
  - &external {etcd: {managed: false, servers: ["https://10.8.0.9:2379"]}}

deploy:
  first rollout:
    founded: []
    steps: [*planned, KeepCertificates, everything on c1 c2 c3, RecordCluster, *record-edits]
  nothing to do:
    steps: [*planned, KeepCertificates, Report, *record]
  upgrade:
    pillar: *upgrade
    steps: [*planned, *rehearsal-and-backup, *etcd, *apiservers, *clients, *health, *record-edits, Report]
  upgrade, failed backup:
    pillar: *upgrade
    backup_error: disk full
    outcome: failed
    steps: [*planned, rehearsal on c1 c2 c3, BackUpFirst required]
  upgrade, scheduled backups:
    pillar: {<<: [*upgrade, *scheduled]}
    steps:
      - [*planned, *rehearsal-and-backup, RefreshBackupKeys keys_only, *etcd, *apiservers, *clients, *health]
      - [*record-edits, RefreshBackupKeys, RefreshBackupKeys, Report]
  first rollout, scheduled backups:
    founded: []
    pillar: *scheduled
    steps: [*planned, KeepCertificates, everything on c1 c2 c3, RecordCluster, *record-edits, RefreshBackupKeys]
  nothing to do, scheduled backups:
    before: *scheduled
    steps: [*planned, KeepCertificates, Report, *record, RefreshBackupKeys]
  one flag:
    pillar: *flag
    steps: *deploy-of-a-flag
  dry run:
    pillar: *flag
    arguments: {test: true}
    steps: [*planned, *rehearsal, *apiservers, *health, *record, Report]
  etcd leader last:
    pillar: *upgrade
    leader: c1
    steps:
      - [*planned, *rehearsal-and-backup, etcd on c2, etcd on c3, etcd on c1]
      - [*apiservers, *clients, *health, *record-edits, Report]
  repair first:
    pillar: *upgrade
    leader: c1
    stopped: {c3: [etcd, kube-apiserver]}
    steps:
      - [*planned, rehearsal on c1 c2 c3, BackUpFirst, KeepCertificates]
      - [etcd on c3, etcd on c2, etcd on c1, apiserver on c3, apiserver on c1, apiserver on c2]
      - [clients on c3, clients on c1, clients on c2, *health, *record-edits, Report]
  patch downgrade:
    pillar: {release: 1.37.1}
    steps: [*planned, *rehearsal-and-backup, *apiservers, *clients, *health, *record-edits, Report]
  minor downgrade:
    pillar: {release: 1.36.3}
    steps:
      - [Survey, CheckPlan, CheckUpgrade, IssueCertificates, AwaitCertificates]
      - [*rehearsal-and-backup, *clients, *apiservers, *health, *record-edits, Report, Report]
  minor downgrade with a stopped API server:
    pillar: {release: 1.36.3}
    stopped: {c1: [kube-apiserver]}
    steps:
      - [Survey, CheckPlan, CheckUpgrade, IssueCertificates, AwaitCertificates, rehearsal on c1 c2 c3, BackUpFirst, KeepCertificates]
      - [*apiservers, *clients, *health, *record-edits, Report, Report]
  no API server runs:
    stopped: {c1: [kube-apiserver], c2: [kube-apiserver], c3: [kube-apiserver]}
    steps: &all-at-once [*planned, *rehearsal, everything on c1 c2 c3, *record]
  no quorum:
    stopped: {c1: [etcd], c2: [etcd]}
    steps: *all-at-once
  full etcd:
    etcd_full: true
    steps:
      - [*planned, *rehearsal, etcd on c1 (ignore=turn), etcd on c2 (ignore=turn), etcd on c3 (ignore=turn)]
      - [*apiservers, *health, *record]
  external etcd:
    before: *external
    pillar: {release: 1.37.3}
    steps: [*planned, *rehearsal-and-backup, *apiservers, *clients, *health, *record-edits, Report]
  silent controller:
    silent: [c2]
    outcome: failed
    steps: [Survey]
  added controller:
    founded: [c1, c2]
    before: *endpoint
    steps:
      - [*planned, Report, rehearsal on c1 c2 c3 (replace=c3), BackUpFirst required, KeepCertificates, Begin, RecordConfiguration]
      - etcd on c3 (replace=c3)
      - [apiserver on c3 (replace=c3), apiserver on c1 (replace=c3), apiserver on c2 (replace=c3), clients on c3 (replace=c3)]
      - [endpoint on c3 (replace=c3 introduced), health on c1 c2 c3 (replace=c3 repaired), RecordCluster, *record-edits]
      - [End, Report]
  stopped member starts before another joins:
    founded: [c1, c2, c4]
    nodes: [c1, c2, c3, c4]
    stopped: {c4: [etcd]}
    steps:
      - [*planned, Report, rehearsal on c1 c2 c3 c4 (replace=c3), BackUpFirst, KeepCertificates, Begin, RecordConfiguration]
      - [etcd on c4 (replace=c3), etcd on c3 (replace=c3), apiserver on c3 (replace=c3), apiserver on c1 (replace=c3)]
      - [apiserver on c2 (replace=c3), apiserver on c4 (replace=c3), clients on c3 (replace=c3)]
      - [health on c1 c2 c3 c4 (replace=c3 repaired), RecordCluster, *record-edits]
      - [End, Report]
  lost controller:
    lost: [c1]
    steps:
      - [*planned, Report, Report, rehearsal on c1 c2 c3 (replace=c1), BackUpFirst, KeepCertificates, Begin]
      - members on c2 (replace=c1)
      - [etcd on c1 (replace=c1), apiserver on c1 (replace=c1), apiserver on c2 (replace=c1), apiserver on c3 (replace=c1)]
      - [clients on c1 (replace=c1), health on c1 c2 c3 (replace=c1 repaired), RecordCluster, *record-edits]
      - End
  leaving controller:
    before: *endpoint
    nodes: [c1, c2]
    arguments: {remove: [c3]}
    steps:
      - [Survey, CheckPlan, SurveyNodes, IssueCertificates, AwaitCertificates, Report]
      - [rehearsal on c1 c2 (vacated=c3), BackUpFirst required, KeepCertificates, Begin, RecordConfiguration]
      - handover on c3 (vacated=c3)
      - [apiserver on c1 (vacated=c3), apiserver on c2 (vacated=c3), clean on c3 (vacated=c3)]
      - [members on c1 (vacated=c3 remove_members), health on c1 c2 (vacated=c3 repaired), RecordCluster, *record-edits]
      - [End, Report]
  omitted controller:
    nodes: [c1, c2]
    outcome: failed
    steps: [Survey, CheckPlan, Report]
  dead controller leaves:
    nodes: [c1, c2]
    arguments: {remove: [c3]}
    silent: [c3]
    stopped: {c3: [etcd, kube-apiserver]}
    steps:
      - [*planned, Report, rehearsal on c1 c2, BackUpFirst, KeepCertificates, Begin, RecordConfiguration]
      - [members on c1, apiserver on c1, apiserver on c2]
      - [members on c1 (remove_members), health on c1 c2 (repaired), Report, RecordCluster, *record-edits]
      - [End, Report]
  workers depend on the leaving controller:
    workers: [w1]
    nodes: [c2, c3]
    arguments: {remove: [c1]}
    outcome: failed
    steps: [Survey, CheckPlan, SurveyNodes, Report]
  workers:
    workers: [w1, w2]
    pillar: *flag
    steps:
      - [*planned, SurveyNodes, *rehearsal, *apiservers, *health, *record-edits]
      - [SurveyNodes, RenewWorkers, IssueNodeFiles, Report]
  no kubeconfig:
    pillar: {admin: {kubeconfig: ""}}
    steps: [*planned, KeepCertificates, Report, KeepOnControllers, RecordConfiguration, Report]

renew:
  forced:
    arguments: {force: true}
    steps:
      - [Survey, IssueCertificates force, AwaitCertificates, rehearsal on c1 c2 c3 (mode=renewals), KeepCertificates]
      - [etcd on c1 (mode=renewals), etcd on c2 (mode=renewals), etcd on c3 (mode=renewals)]
      - [apiserver on c1 (mode=renewals), apiserver on c2 (mode=renewals), apiserver on c3 (mode=renewals)]
      - [clients on c1 (mode=renewals), clients on c2 (mode=renewals), clients on c3 (mode=renewals)]
      - [health on c1 c2 c3 (mode=renewals repaired), WriteKubeconfig]
  pending edits:
    nodes: [c1, c2]
    pillar: *upgrade
    steps: [*certificates, KeepCertificates, Report, WriteKubeconfig]
  before the first deploy:
    founded: []
    outcome: failed
    steps: [Survey, Report]

controllers:
  survey:
    steps: [Survey]

pki:
  certificates:
    steps: *certificates

rotate_ca:
  etcd:
    arguments: {authority: etcd}
    steps: [*begin, *trust, *sign, *drop]
  failed backup:
    arguments: {authority: etcd}
    backup_error: disk full
    outcome: failed
    steps: *begin
  scheduled backups:
    before: *scheduled
    arguments: {authority: etcd}
    steps:
      - [*begin, Begin, AdvanceRotation trust]
      - &refreshing-rollout
        - [*certificates, *rehearsal, RefreshBackupKeys keys_only, *etcd, *apiservers, *clients, *health]
        - [*record, RefreshBackupKeys]
      - [AdvanceRotation sign, *refreshing-rollout, AdvanceRotation drop, *refreshing-rollout]
      - [AdvanceRotation end, RefreshBackupKeys]
  pods before drop:
    arguments: {authority: [kubernetes, etcd]}
    steps: [*begin-with-nodes, *trust, *sign, SurveyNodes, CheckPods pause, *drop-with-nodes]
  pods ignored:
    arguments: {authority: kubernetes, ignore_pods: true}
    steps: [*begin-with-nodes, *trust, *sign, SurveyNodes, *drop-with-nodes]
  until trust:
    arguments: {authority: kubernetes, until: trust}
    steps: [*begin-with-nodes, *trust]
  until sign:
    arguments: {authority: kubernetes, until: sign}
    steps: [*begin-with-nodes, *trust, *sign, SurveyNodes, CheckPods]
  resumed:
    earlier: [{authority: etcd, until: sign}]
    arguments: {authority: etcd}
    steps: [Report, Survey, Begin, AdvanceRotation sign, *idle-rollout, *drop]
  beyond that stage:
    earlier: [{authority: etcd, until: sign}]
    arguments: {authority: etcd, until: trust}
    steps: [Report, Survey, Report]
  dry run:
    arguments: {authority: all, test: true, ignore_pods: true}
    steps: [*begin-with-nodes, Begin, AdvanceRotation trust, AdvanceRotation sign, AdvanceRotation drop]
  unknown CA:
    arguments: {authority: [etcd, nonsense]}
    outcome: failed
    steps: [Report]
  minion workers at each stage:
    workers: [w1]
    arguments: {authority: signer}
    steps:
      - [*begin-with-nodes, *trust, *roll, *sign, *roll, SurveyNodes]
      - [CheckCredentials, AdvanceRotation drop, *rollout, *roll, ReportCutOff, AdvanceRotation end]
  waits for other workers:
    workers: [w1, w2]
    arguments: {authority: signer}
    steps:
      - [Survey, health on c1 c2 c3, SurveyNodes, CheckCredentials, Report, BackUpFirst required]
      - [*trust, *roll, Report, *sign, *roll, Report, SurveyNodes, AwaitNodes w2]  # w2 cannot be a witness of w1's traffic
  names them again at sign:
    workers: [w1, w2]
    earlier: [{authority: signer}]
    arguments: {authority: signer, until: sign}
    steps: [Report, Survey, Begin, AdvanceRotation sign, *idle-rollout, SurveyNodes, SurveyNodes, AwaitNodes w2]
  goes on once they have restarted:
    updated: [w2]
    workers: [w1, w2]
    earlier: [{authority: signer}]
    arguments: {authority: signer}
    steps:
      - [Report, Survey, Begin, AdvanceRotation sign, *idle-rollout, SurveyNodes, SurveyNodes]
      - [CheckCredentials, AdvanceRotation drop, *rollout, *roll, Report, ReportCutOff, AdvanceRotation end]
  workers do not know etcd:
    workers: [w1, w2]
    arguments: {authority: etcd}
    steps: [*begin, *trust, SurveyNodes, *sign, SurveyNodes, AdvanceRotation drop, *rollout, SurveyNodes, AdvanceRotation end]
  without overlap:
    workers: [w1, w2]
    before: *endpoint
    arguments: {authority: [signer, service-account], overlap: false, confirm: true}
    steps:
      - [Survey, BackUpFirst, Begin, ReplaceKeys signer service-account]
      - &replacement
        - [IssueCertificates, AwaitCertificates, rehearsal on c1 c2 c3 (ignore=confirmed together)]
        - [switch on c1 c2 c3 (ignore=confirmed together), StartAll, everything on c1 c2 c3 (ignore=confirmed together)]
        - [*certificates, rehearsal on c1 c2 c3 (ignore=holders), KeepCertificates]
        - [apiserver on c1 (ignore=holders), apiserver on c2 (ignore=holders), apiserver on c3 (ignore=holders)]
        - [health on c1 c2 c3 (ignore=holders repaired), *record, SurveyNodes]
      - [AnnounceWaves, ApplyChange, KeepChange, CheckReconnected, ReportCutOff, AdvanceRotation end, health on c1 c2 c3, End]
  without overlap, unconfirmed:
    arguments: {authority: signer, overlap: false}
    outcome: unconfirmed
    steps: [Survey, Report]
  without overlap, dry run:
    arguments: {authority: signer, overlap: false, confirm: true, test: true}
    outcome: unconfirmed
    steps: [Survey, Report]

rotate_service_account:
  pods before drop:
    steps: [*begin, *trust, *sign, CheckPods pause, *drop]

evict:
  controller:
    nodes: [c1, c2]
    arguments: {evict: c3, confirm: true}
    steps:
      - [Report, Begin, RejectMinion c3, RecordConfiguration, Survey]
      - [BackUpFirst, WithdrawWorker c3, members on c1 (ignore=turn remove_members)]
      - [ReplaceKeys kubernetes signer etcd front-proxy service-account, IssueCertificates, AwaitCertificates]
      - [rehearsal on c1 c2 (ignore=confirmed together), switch on c1 c2 (ignore=confirmed together), StartAll]
      - [everything on c1 c2 (ignore=confirmed together), *certificates]
      - [rehearsal on c1 c2 (ignore=holders vacated=c3), KeepCertificates, apiserver on c1 (ignore=holders vacated=c3)]
      - [apiserver on c2 (ignore=holders vacated=c3), members on c1 (ignore=holders vacated=c3 remove_members)]
      - [health on c1 c2 (ignore=holders vacated=c3 repaired), RecordCluster, *record]
      - [ReportCutOff, AdvanceRotation end, ListAccess, End, Begin, IssueCertificates, AwaitCertificates]
      - rehearsal on c1 c2 (keys=encryption-key1,encryption-key1-r2)
      - apiserver alone on c1 (keys=encryption-key1,encryption-key1-r2)
      - apiserver alone on c2 (keys=encryption-key1,encryption-key1-r2)
      - rehearsal on c1 c2 (keys=encryption-key1-r2,encryption-key1)
      - apiserver alone on c1 (keys=encryption-key1-r2,encryption-key1)
      - apiserver alone on c2 (keys=encryption-key1-r2,encryption-key1)
      - encryption on c1
      - rehearsal on c1 c2 (drop_encryption_keys keys=encryption-key1-r2)
      - apiserver alone on c1 (drop_encryption_keys keys=encryption-key1-r2)
      - apiserver alone on c2 (drop_encryption_keys keys=encryption-key1-r2)
      - [RecordSuccessors, IssueCertificates dropped, AwaitCertificates, KeepOnControllers, Report]
  worker:
    workers: [w1, w2]
    arguments: {evict: w1, confirm: true}
    steps:
      - [Begin, RejectMinion w1, Survey, BackUpFirst, WithdrawWorker w1, members on c1 (ignore=turn remove_members)]
      - [ReplaceKeys kubernetes signer, *replacement, Bookkeeping, ReportCutOff, AdvanceRotation end, ListAccess]
  again:
    workers: [w1]
    earlier: [{evict: w1, confirm: true}]
    arguments: {evict: w1, confirm: true}
    steps:
      - [Begin, RejectMinion w1, Survey, BackUpFirst, WithdrawWorker w1, members on c1 (ignore=turn remove_members)]
      - [*idle-rollout, ListAccess]
  unconfirmed:
    nodes: [c1, c2]
    arguments: {evict: c3}
    outcome: unconfirmed
    steps: [Report, Survey, Report]
  still declared:
    arguments: {evict: c3, confirm: true}
    outcome: failed
    steps: [Report]

rotate_issuer:
  accepted everywhere before it signs:
    pillar: &issuers {apiserver: {settings: {service-account-issuer: ["https://new", "https://former"]}}}
    responses: {k8s_controller.issuers: ["https://former"]}
    steps:
      - &issuer-trusted
        - [Report, *certificates, BackUpFirst required, Begin, "rehearsal on c1 c2 c3 (issuers=https://former,https://new)"]
        - apiserver alone on c1 (issuers=https://former,https://new)
        - apiserver alone on c2 (issuers=https://former,https://new)
        - apiserver alone on c3 (issuers=https://former,https://new)
      - &issuer-signs [*certificates, *rehearsal, *apiservers, *health, *record-edits, Report]
  resumed:
    pillar: *issuers
    responses: {k8s_controller.issuers: ["https://former", "https://new"]}
    steps: [Report, *certificates, *issuer-signs]
  dry run:
    pillar: *issuers
    responses: {k8s_controller.issuers: ["https://former"]}
    arguments: {test: true}
    steps: [*issuer-trusted, Report]

rotate_encryption:
  new key:
    before: &old-key {encryption: [{resources: [secrets], providers: [{secretbox: {keys: [old]}}, {identity: {}}]}]}
    pillar: {encryption: [{resources: [secrets], providers: [{secretbox: {keys: [new]}}, {identity: {}}]}]}
    responses: &live {k8s_controller.encryption: {serves: true, providers: {secrets: [[secretbox, old], [identity, ""]]}}}
    steps:
      - [Report, Survey, BackUpFirst required, Begin, RecordConfiguration, IssueCertificates, AwaitCertificates]
      - ["rehearsal on c1 c2 c3 (keys=old,new)", "apiserver alone on c1 (keys=old,new)"]
      - ["apiserver alone on c2 (keys=old,new)", "apiserver alone on c3 (keys=old,new)"]
      - ["rehearsal on c1 c2 c3 (keys=new,old)", "apiserver alone on c1 (keys=new,old)"]
      - ["apiserver alone on c2 (keys=new,old)", "apiserver alone on c3 (keys=new,old)", encryption on c1]
      - [rehearsal on c1 c2 c3 (drop_encryption_keys), apiserver alone on c1 (drop_encryption_keys)]
      - [apiserver alone on c2 (drop_encryption_keys), apiserver alone on c3 (drop_encryption_keys)]
      - [IssueCertificates dropped, Report, KeepOnControllers, RecordConfiguration]
  as declared:
    before: *old-key
    responses: *live
    steps: [*certificates, IssueCertificates dropped, Report, RecordConfiguration]
  scheduled backups:
    before: {<<: [*old-key, *scheduled]}
    responses: *live
    steps: [*certificates, RefreshBackupKeys, IssueCertificates dropped, RefreshBackupKeys, Report, RecordConfiguration]
  cannot be checked:
    before: *old-key
    pillar: {encryption: [{resources: ["*."], providers: [{secretbox: {keys: [new]}}, {identity: {}}]}]}
    responses: *live
    outcome: failed
    steps: [Report, Survey, Report]
  an API server does not serve:
    responses: {k8s_controller.encryption: {serves: false}}
    outcome: failed
    steps: [Survey, Report]

defragment:
  leader last:
    leader: c2
    steps: [Survey, defragment on c1, defragment on c3, defragment on c2, *health]
  full etcd:
    etcd_full: true
    steps: [Survey, defragment on c1 (ignore=turn), defragment on c2 (ignore=turn), defragment on c3 (ignore=turn), *health]
  external etcd:
    before: *external
    outcome: failed
    steps: [Report]

rehearse:
  pending flag:
    pillar: *flag
    steps: [Survey, rehearsal on c1 c2 c3 (mode=manual keep_releases preview)]
  no API server:
    stopped: {c1: [kube-apiserver], c2: [kube-apiserver], c3: [kube-apiserver]}
    outcome: failed
    steps: [Survey, Report]

migrate:
  healthy cluster:
    steps: [Survey, BackUpFirst required, MigrateObjects]
  stopped API server:
    stopped: {c2: [kube-apiserver]}
    outcome: failed
    steps: [Survey, Report]
  failed backup:
    backup_error: disk full
    outcome: failed
    steps: [Survey, BackUpFirst required]

reboot:
  question:
    outcome: unconfirmed
    steps: [&checked [Survey, health on c1 c2 c3, CheckRestartable, SurveyNodes], Report]
  leader last:
    leader: c1
    arguments: {confirm: true}
    steps:
      - [*checked, AnnounceWaves, Reboot c2, health on c2, Settle, KeepChange, MarkDone, Reboot c3, health on c3, Settle, KeepChange, MarkDone]
      - [Reboot c1, health on c1, Settle, KeepChange, MarkDone, Finish]
  one node with an SLS:
    arguments: {confirm: true, reboot: {nodes: [c2], sls: [site.patches]}}
    steps: [*checked, AnnounceWaves, site.patches on c2, health on c2, CheckRestartable, Reboot c2, health on c2, Settle, KeepChange, MarkDone, Finish]
  not required:
    responses: {k8s_node.needs_reboot: false}
    arguments: {confirm: true, reboot: {nodes: [c2], if_required: true}}
    steps: [*checked, Report, MarkDone, Finish]
  unknown node:
    arguments: {confirm: true, reboot: {nodes: [c2, c4]}}
    outcome: failed
    steps: [Report]
  stopped component:
    stopped: {c3: [kube-scheduler]}
    arguments: {confirm: true}
    outcome: failed
    steps: [Survey, health on c1 c2 c3]
  would not restart:
    responses: {k8s_operation.reboot_problems: ["disk: full"]}
    arguments: {confirm: true}
    outcome: failed
    steps: [Survey, health on c1 c2 c3, CheckRestartable]

backup:
  with a silent controller:
    silent: [c2]
    steps: [Survey, WriteBackup]

backups:
  without any controller:
    silent: [c1, c2, c3]
    steps: [ListBackups]

drill:
  newest backup:
    steps: [Survey, ProveBackup]
  named file, with a silent controller:
    silent: [c2]
    arguments: {source: {file: /backup.tar}}
    steps: [Survey, ProveBackup /backup.tar]

restore:
  unconfirmed:
    arguments: {source: {from: c1}}
    steps: [OpenBackup, Survey, binaries on c1 c2 c3 (keep_releases), TrySnapshot]
  confirmed:
    arguments: {source: {from: c1}, token: true}  # that of a preview
    steps:
      - [CheckConfirmation, Survey, BeginRestore, Begin, AdoptKeys, IssueCertificates, AwaitCertificates, PrepareData]
      - [StopControlPlane, ExchangeData, StartControlPlane, FinishRestore]
      - [*certificates, *rehearsal, *apiservers, *health, RecordCluster, *record]
  no source:
    outcome: failed
    steps: [Report]

renew_leftovers:
  not adopted:
    steps: [Survey, Report]
  unconfirmed:
    leftovers: 10
    outcome: unconfirmed
    steps: [Survey, Report]
  confirmed:
    leftovers: 10
    arguments: {token: true}
    steps: [Survey, ApproveLeftovers, RenewLeftovers c1, RenewLeftovers c2, RenewLeftovers c3, Report]
  none is due:
    leftovers: 300
    arguments: {token: true}
    steps: [Survey, ApproveLeftovers, Report]
