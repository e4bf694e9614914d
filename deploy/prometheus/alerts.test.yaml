# Tests each rule with series that should fire it, and some that should not: promtool test rules alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="certus",instance="m1:9743"}'
        values: '0x10'
    alert_rule_test:
      - alertname: CertusAway
        eval_time: 3m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'm1:9743'
              job: 'certus'
            exp_annotations:
              summary: 'm1:9743 does not answer Prometheus'
              description: 'Run systemctl status on that machine, then read the log. If all nodes are away, check the worker that fetches their metrics.'
  - interval: 1m
    input_series:
      - series: 'certus_certificate_unsaved{instance="w1:9744"}'
        values: '1x10'
      - series: 'certus_certificate_unsaved{instance="w2:9744"}'
        values: '0x10'
    alert_rule_test:
      - alertname: CertusCertificateUnsaved
        eval_time: 6m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'w1:9744'
            exp_annotations:
              summary: 'w1:9744 cannot save its renewed certificate, and has it only in memory'
              description: 'Free space on its disk before you restart it (CT-3302).'
  - interval: 1m
    input_series:
      - series: 'certus_manager_leader_known{instance="m1:9743"}'
        values: '0x10'
    alert_rule_test:
      - alertname: CertusNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'm1:9743'
            exp_annotations:
              summary: 'm1:9743 knows no leader: nothing is issued, renewed or revoked there'
              description: 'certus cluster status names the managers that are down. Start them.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_voters_away{instance="m1:9743"}'
        values: '1x20'
      - series: 'certus_manager_voters_away{instance="m2:9743"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusVoterAway
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: '1 voting managers are unreachable from m1:9743'
              description: 'certus cluster status names them.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_addresses_unresolved{instance="m1:9743"}'
        values: '1x20'
    alert_rule_test:
      - alertname: CertusAddressUnresolved
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: 'm1:9743 cannot resolve the addresses of 1 managers'
              description: 'Its log names them (CT-3314). Correct DNS, or run certus manager start --advertise HOST:PORT there.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_member_behind_entries{instance="m1:9743",manager="m3"}'
        values: '5000x20'
    alert_rule_test:
      - alertname: CertusManagerBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
              manager: 'm3'
            exp_annotations:
              summary: 'Manager m3 lacks 5000 entries of the Raft log'
              description: 'Look at its log, its disk and its network.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_clock_offset_seconds{instance="m1:9743",manager="m3"}'
        values: '-40x20'
    alert_rule_test:
      - alertname: CertusClockOff
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
              manager: 'm3'
            exp_annotations:
              summary: 'The clock of m3 is 40 s off that of m1:9743'
              description: 'Run timedatectl on both machines (CT-3301).'
  - interval: 1m
    input_series:
      - series: 'certus_manager_commit_duration_seconds_bucket{instance="m1:9743",le="1.024"}'
        values: '0x40'
      - series: 'certus_manager_commit_duration_seconds_bucket{instance="m1:9743",le="2.048"}'
        values: '0+60x40'
      - series: 'certus_manager_commit_duration_seconds_bucket{instance="m1:9743",le="+Inf"}'
        values: '0+60x40'
    alert_rule_test:
      - alertname: CertusSlowCommits
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: 'Commits of m1:9743 take 2.03776 s'
              description: 'Check the disks of the managers, then the network between them.'
  - interval: 1m
    input_series:
      - series: 'certus_cluster_info{instance="m1:9743",cluster="prod"}'
        values: '1x30'
      - series: 'certus_manager_alarms{instance="m1:9743", alarm="service_down", severity="critical"}'
        values: '2x30'
    alert_rule_test:
      - alertname: CertusServiceDown
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: 'prod'
            exp_annotations:
              summary: '2 services of prod have no healthy replica'
              description: 'certus service list names them (CT-3115).'
  - interval: 1m
    input_series:
      - series: 'certus_cluster_info{instance="m1:9743",cluster="prod"}'
        values: '1x30'
      - series: 'certus_manager_alarms{instance="m1:9743", alarm="replica_down", severity="warning"}'
        values: '2x30'
    alert_rule_test:
      - alertname: CertusReplicaDown
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: 'prod'
            exp_annotations:
              summary: '2 services of prod have a replica that is down'
              description: 'certus service list names them (CT-3117).'
  - interval: 1m
    input_series:
      - series: 'certus_cluster_info{instance="m1:9743",cluster="prod"}'
        values: '1x30'
      - series: 'certus_manager_alarms{instance="m1:9743", alarm="worker_away", severity="warning"}'
        values: '2x30'
    alert_rule_test:
      - alertname: CertusWorkersOffline
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: 'prod'
            exp_annotations:
              summary: '2 workers of prod are connected to no manager'
              description: 'certus cluster status names them (CT-3321).'
  - interval: 1m
    input_series:
      - series: 'certus_cluster_info{instance="m1:9743",cluster="prod"}'
        values: '1x30'
      - series: 'certus_cluster_info{instance="n1:9743",cluster="prod"}'
        values: '1x30'
      - series: 'certus_manager_alarms{instance="m1:9743", alarm="route_refused", severity="warning"}'
        values: '2x30'
      - series: 'certus_manager_alarms{instance="m1:9743", alarm="route_fails", severity="warning"}'
        values: '1x30'
      - series: 'certus_manager_alarms{instance="n1:9743", alarm="backup_old", severity="notice"}'
        values: '1x30'
    alert_rule_test:
      - alertname: CertusCallsFail
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: 'prod'
            exp_annotations:
              summary: 'Calls on 3 routes of prod are refused or fail'
              description: 'certus cluster status names them (CT-3325, CT-3326).'
  - interval: 1m
    input_series:
      - series: 'certus_cluster_info{instance="m1:9743",cluster="prod"}'
        values: '1x30'
      - series: 'certus_cluster_info{instance="n1:9743",cluster="prod"}'
        values: '1x30'
      - series: 'certus_manager_nodes_overdue{instance="m1:9743"}'
        values: '2x30'
      - series: 'certus_manager_nodes_expired{instance="m1:9743"}'
        values: '0x30'
      - series: 'certus_manager_nodes_overdue{instance="n1:9743"}'
        values: '0x30'
      - series: 'certus_manager_nodes_expired{instance="n1:9743"}'
        values: '0x30'
    alert_rule_test:
      - alertname: CertusNodesOverdue
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: 'prod'
            exp_annotations:
              summary: '2 nodes of prod did not renew in time'
              description: 'certus cluster status names them (CT-3307).'
      - alertname: CertusNodesExpired
        eval_time: 20m
  - interval: 1m
    input_series:
      - series: 'certus_cluster_info{instance="m1:9743",cluster="prod"}'
        values: '1x30'
      - series: 'certus_manager_nodes_overdue{instance="m1:9743"}'
        values: '3x30'
      - series: 'certus_manager_nodes_expired{instance="m1:9743"}'
        values: '3x30'
    alert_rule_test:
      - alertname: CertusNodesExpired
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: 'prod'
            exp_annotations:
              summary: 'The certificates of 3 nodes of prod have expired'
              description: 'certus cluster status says how to bring each node back. If their machines are gone, run certus node remove --expired 1d.'
      - alertname: CertusNodesOverdue
        eval_time: 20m
  - interval: 1m
    input_series:
      - series: 'certus_renewals_total{instance="w1:9744",outcome="failed"}'
        values: '0+1x60'
      - series: 'certus_renewals_total{instance="w1:9744",outcome="ok"}'
        values: '4x60'
    alert_rule_test:
      - alertname: CertusRenewalsFail
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              outcome: 'failed'
            exp_annotations:
              summary: 'w1:9744 gets no new certificate'
              description: 'Its log has the reasons.'
  - interval: 1m
    input_series:
      - series: 'certus_renewals_total{instance="w1:9744",outcome="failed"}'
        values: '0+1x60'
      - series: 'certus_renewals_total{instance="w1:9744",outcome="ok"}'
        values: '0+1x60'
    alert_rule_test:
      - alertname: CertusRenewalsFail
        eval_time: 30m
  - interval: 1m
    input_series:
      - series: 'certus_certificate_not_after_seconds{instance="w1:9744",certificate="leaf"}'
        values: '600x60'
    alert_rule_test:
      - alertname: CertusCertificateEnded
        eval_time: 11m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'w1:9744'
              certificate: 'leaf'
            exp_annotations:
              summary: 'The certificate of w1:9744 has expired'
              description: 'Run certus doctor on that machine.'
  - interval: 1m
    input_series:
      - series: 'certus_certificate_not_after_seconds{instance="w1:9744",certificate="leaf"}'
        values: '600x60'
    alert_rule_test:
      - alertname: CertusCertificateEnded
        eval_time: 9m
  - interval: 1m
    input_series:
      - series: 'certus_manager_root_offline{instance="m1:9743"}'
        values: '1x10'
      - series: 'certus_manager_issuing_until_timestamp_seconds{instance="m1:9743"}'
        values: '86400x10'
    alert_rule_test:
      - alertname: CertusRootNeeded
        eval_time: 1m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'm1:9743'
            exp_annotations:
              summary: 'Issuing stops within 30 days unless the root key is brought online'
              description: 'Bring the root key online: certus cluster root bring-online FILE (CT-4124).'
  - interval: 1m
    input_series:
      - series: 'certus_manager_services_overdue{instance="m1:9743"}'
        values: '2x90'
      - series: 'certus_manager_services_overdue{instance="m2:9743"}'
        values: '0x90'
      - series: 'certus_manager_leading{instance="m1:9743"}'
        values: '1x90'
      - series: 'certus_manager_leading{instance="m2:9743"}'
        values: '1x90'
    alert_rule_test:
      - alertname: CertusServicesOverdue
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'm1:9743'
            exp_annotations:
              summary: '2 certificates of ACME clients were not renewed in time'
              description: 'certus cluster status names them. Check their ACME clients.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_accounts_suspended{instance="m1:9743"}'
        values: '3x90'
      - series: 'certus_manager_accounts_suspended{instance="m2:9743"}'
        values: '0x90'
      - series: 'certus_manager_leading{instance="m1:9743"}'
        values: '1x90'
      - series: 'certus_manager_leading{instance="m2:9743"}'
        values: '1x90'
    alert_rule_test:
      - alertname: CertusAccountsSuspended
        eval_time: 65m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: '3 ACME accounts are suspended, and get no certificates'
              description: 'Check them with certus acme accounts, then run certus acme confirm.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_approvals_waiting{instance="m1:9743"}'
        values: '1x90'
      - series: 'certus_manager_approvals_waiting{instance="m2:9743"}'
        values: '0x90'
    alert_rule_test:
      - alertname: CertusApprovalsWait
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: '1 requests wait for approval'
              description: 'certus approve lists them.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_rotation_finish_timestamp_seconds{instance="m1:9743"}'
        values: '60x90'
      - series: 'certus_manager_rotation_finish_timestamp_seconds{instance="m2:9743"}'
        values: '0x90'
      - series: 'certus_manager_leading{instance="m1:9743"}'
        values: '1x90'
      - series: 'certus_manager_leading{instance="m2:9743"}'
        values: '1x90'
    alert_rule_test:
      - alertname: CertusRotationUnfinished
        eval_time: 70m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: 'The root rotation should have finished, but the previous root is still trusted'
              description: 'certus cluster status names the applications and pods that the rotation waits for.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_last_backup_timestamp_seconds{instance="m1:9743"}'
        values: '-172800+0x70 4200x10'
      - series: 'certus_manager_leading{instance="m1:9743"}'
        values: '1x80'
    alert_rule_test:
      - alertname: CertusBackupOld
        eval_time: 65m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: 'The cluster has no backup from the last two days'
              description: 'Look at the timer or the CronJob that runs certus cluster backup.'
      - alertname: CertusBackupOld
        eval_time: 75m
        exp_alerts: []
  - interval: 1m
    input_series:
      - series: 'certus_manager_revocation_lists_incomplete{instance="m1:9743"}'
        values: '1x100'
    alert_rule_test:
      - alertname: CertusRevocationListOld
        eval_time: 50m
      - alertname: CertusRevocationListOld
        eval_time: 70m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: 'A CRL on m1:9743 is incomplete: applications such as nginx may accept a revoked client'
              description: 'certus cluster crl names the CRL, and the manager that must sign it. Start that manager, or bring the root key online.'
  - interval: 1m
    input_series:
      - series: 'certus_revocations_stale{instance="w1:9744"}'
        values: '1x20'
    alert_rule_test:
      - alertname: CertusRevocationsStale
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'w1:9744'
            exp_annotations:
              summary: 'w1:9744 has had no contact with a manager for too long, and may accept a revoked peer'
              description: 'Run certus doctor on that machine.'
  - interval: 1m
    input_series:
      - series: 'certus_handshakes_total{instance="w1:9744",side="server",outcome="expired"}'
        values: '0+600x40'
    alert_rule_test:
      - alertname: CertusHandshakesRefused
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              outcome: 'expired'
            exp_annotations:
              summary: 'w1:9744 refuses more than one connection a second: expired'
              description: 'Run certus node failures on that machine.'
  - interval: 1m
    input_series:
      - series: 'certus_handshakes_total{instance="w1:9744",side="server",outcome="ok"}'
        values: '0+600x40'
    alert_rule_test:
      - alertname: CertusHandshakesRefused
        eval_time: 30m
  - interval: 1m
    input_series:
      - series: 'certus_ready{instance="w1:9744"}'
        values: '0x10'
    alert_rule_test:
      - alertname: CertusNotReady
        eval_time: 6m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'w1:9744'
            exp_annotations:
              summary: 'w1:9744 is not ready'
              description: 'Run certus doctor on that machine. GET /ready has the reasons.'
  - interval: 1m
    input_series:
      - series: 'certus_clock_offset_seconds{instance="w1:9744"}'
        values: '-90x20'
    alert_rule_test:
      - alertname: CertusNodeClockOff
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
            exp_annotations:
              summary: 'The clock of w1:9744 is 90 s off the managers'''
              description: 'Run timedatectl on that machine (CT-3301).'
  - interval: 1m
    input_series:
      - series: 'certus_clock_offset_seconds{instance="w1:9744"}'
        values: '-3x20'
    alert_rule_test:
      - alertname: CertusNodeClockOff
        eval_time: 10m
  - interval: 1m
    input_series:
      - series: 'certus_manager_snapshots_total{instance="m1:9743",direction="sent",outcome="failed"}'
        values: '0+1x40'
    alert_rule_test:
      - alertname: CertusSnapshotsFail
        eval_time: 30m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
              direction: 'sent'
              outcome: 'failed'
            exp_annotations:
              summary: 'm1:9743 cannot bring another manager up to date'
              description: 'Read the logs of both managers.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_proposals_forwarded_total{instance="m2:9743",outcome="failed"}'
        values: '0+5x40'
    alert_rule_test:
      - alertname: CertusForwardingFails
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm2:9743'
              outcome: 'failed'
            exp_annotations:
              summary: 'm2:9743 cannot reach the leader'
              description: 'Run certus doctor on that machine.'
  - interval: 1m
    input_series:
      - series: 'certus_certificate_not_before_seconds{instance="w1:9744",certificate="leaf"}'
        values: '-8000x20'
      - series: 'certus_certificate_not_after_seconds{instance="w1:9744",certificate="leaf"}'
        values: '2000x20'
    alert_rule_test:
      - alertname: CertusCertificateEnds
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              certificate: 'leaf'
            exp_annotations:
              summary: 'The certificate of w1:9744 was not renewed: 14% of its lifetime is left'
              description: 'Run certus doctor on that machine. Its log has the reasons (CT-3307).'
  - interval: 1m
    input_series:
      - series: 'certus_certificate_not_before_seconds{instance="w1:9744",certificate="leaf"}'
        values: '-4000x20'
      - series: 'certus_certificate_not_after_seconds{instance="w1:9744",certificate="leaf"}'
        values: '6000x20'
    alert_rule_test:
      - alertname: CertusCertificateEnds
        eval_time: 10m
  - interval: 1m
    input_series:
      - series: 'certus_cluster_info{instance="m1:9743",cluster="prod"}'
        values: '1x10'
      - series: 'certus_certificate_not_after_seconds{instance="m1:9743",certificate="root"}'
        values: '60000000x10'
    alert_rule_test:
      - alertname: CertusRootEnds
        eval_time: 1m
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: 'prod'
            exp_annotations:
              summary: 'The root of prod expires within two years'
              description: 'Rotate the root: certus cluster root rotate (CT-3332).'
  - interval: 1m
    input_series:
      - series: 'certus_accept_failures_total{instance="w1:9744"}'
        values: '0+1x20'
    alert_rule_test:
      - alertname: CertusAcceptFails
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
            exp_annotations:
              summary: 'w1:9744 cannot accept new connections'
              description: 'Raise LimitNOFILE in its systemd unit (CT-3303).'
  - interval: 1m
    input_series:
      - series: 'certus_source_not_before_seconds{instance="w1:9744",source="listener web"}'
        values: '-29808000x20'
      - series: 'certus_source_not_after_seconds{instance="w1:9744",source="listener web"}'
        values: '1728000x20'
    alert_rule_test:
      - alertname: CertusSourceEnds
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              source: 'listener web'
            exp_annotations:
              summary: 'The certificate of listener web on w1:9744 expires in 19d 23h 50m 0s'
              description: 'Renew it, and replace the files. The node loads them without a restart.'
  - interval: 1m
    input_series:
      - series: 'certus_source_not_before_seconds{instance="w1:9744",source="listener web"}'
        values: '-28944000x20'
      - series: 'certus_source_not_after_seconds{instance="w1:9744",source="listener web"}'
        values: '2592000x20'
    alert_rule_test:
      - alertname: CertusSourceEnds
        eval_time: 10m
  - interval: 1m
    input_series:
      - series: 'certus_source_not_after_seconds{instance="w1:9744",source="listener web"}'
        values: '600x20'
    alert_rule_test:
      - alertname: CertusSourceEnded
        eval_time: 11m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'w1:9744'
              source: 'listener web'
            exp_annotations:
              summary: 'The certificate of listener web on w1:9744 has expired'
              description: 'Replace the files. The node loads them without a restart.'
  - interval: 1m
    input_series:
      - series: 'certus_source_crl_this_update_seconds{instance="w1:9744",source="all.crl"}'
        values: '0x70'
      - series: 'certus_source_crl_next_update_seconds{instance="w1:9744",source="all.crl"}'
        values: '3600x70'
    alert_rule_test:
      - alertname: CertusCrlEnds
        eval_time: 30m
        exp_alerts: []
      - alertname: CertusCrlEnds
        eval_time: 50m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              source: 'all.crl'
            exp_annotations:
              summary: 'A CRL in all.crl on w1:9744 expires soon'
              description: 'Create new CRLs with `certus ca crl`, and replace the file before peers are refused.'
  - interval: 1m
    input_series:
      - series: 'certus_source_crl_this_update_seconds{instance="w1:9744",source="all.crl"}'
        values: '0x70'
      - series: 'certus_source_crl_next_update_seconds{instance="w1:9744",source="all.crl"}'
        values: '3600x70'
    alert_rule_test:
      - alertname: CertusCrlEnded
        eval_time: 50m
        exp_alerts: []
      - alertname: CertusCrlEnded
        eval_time: 65m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'w1:9744'
              source: 'all.crl'
            exp_annotations:
              summary: 'A CRL in all.crl on w1:9744 has expired'
              description: 'Replace the file. Peers of that CA are refused, unless `crl_outdated` is `accept`.'
  - interval: 1m
    input_series:
      - series: 'certus_source_failing{instance="w1:9744",source="listener web"}'
        values: '1x30'
    alert_rule_test:
      - alertname: CertusSourceFails
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              source: 'listener web'
            exp_annotations:
              summary: 'w1:9744 cannot use listener web'
              description: 'Its log has the reason. Meanwhile the node keeps using the last good certificate or JWT keys.'
  - interval: 1m
    input_series:
      - series: 'certus_ct_unknown_certificates_total{instance="w1:9744",name="example.org"}'
        values: '0x5 1x20'
    alert_rule_test:
      - alertname: CertusForeignCertificate
        eval_time: 10m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'w1:9744'
              name: 'example.org'
            exp_annotations:
              summary: 'Somebody got a public certificate for example.org'
              description: 'CT-3123: the log of w1:9744 names its issuer and key.'
  - interval: 1m
    input_series:
      - series: 'certus_ct_unknown_certificates_total{instance="w1:9744",name="example.org"}'
        values: '0x1500'
      - series: 'certus_ct_found_timestamp_seconds{instance="w1:9744",name="example.org"}'
        values: '60x1500'
    alert_rule_test:
      - alertname: CertusForeignCertificate
        eval_time: 23h
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'w1:9744'
              name: 'example.org'
            exp_annotations:
              summary: 'Somebody got a public certificate for example.org'
              description: 'CT-3123: the log of w1:9744 names its issuer and key.'
      - alertname: CertusForeignCertificate
        eval_time: 25h
  - interval: 1m
    input_series:
      - series: 'certus_ct_checked_timestamp_seconds{instance="w1:9744",name="example.org"}'
        values: '60x600'
    alert_rule_test:
      - alertname: CertusCtNotSearched
        eval_time: 8h
      - alertname: CertusCtNotSearched
        eval_time: 10h
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              name: 'example.org'
            exp_annotations:
              summary: 'Certificate Transparency is not searched for example.org'
              description: 'The log of w1:9744 has the reason. If it shows a rate limit, set watch_ct.token_file.'
  - interval: 1m
    input_series:
      - series: 'certus_task_failing{instance="w1:9744",task="publish"}'
        values: '1x20'
      - series: 'certus_task_failing{instance="w1:9744",task="audit_log"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusTaskFails
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              task: 'publish'
            exp_annotations:
              summary: 'The task publish of w1:9744 fails'
              description: 'The log of the node has the reason. While publish fails, applications miss revocations. While an audit task fails, audit entries are missing. While reload fails, the node keeps its previous configuration, and may not start again.'
  - interval: 1m
    input_series:
      - series: 'certus_handshake_duration_seconds_bucket{instance="w1:9744",side="server",le="1.0"}'
        values: '0+5x20'
      - series: 'certus_handshake_duration_seconds_bucket{instance="w1:9744",side="server",le="2.5"}'
        values: '0+10x20'
      - series: 'certus_handshake_duration_seconds_bucket{instance="w1:9744",side="server",le="+Inf"}'
        values: '0+10x20'
      - series: 'certus_handshake_duration_seconds_bucket{instance="w1:9744",side="client",le="1.0"}'
        values: '0+10x20'
      - series: 'certus_handshake_duration_seconds_bucket{instance="w1:9744",side="client",le="2.5"}'
        values: '0+10x20'
      - series: 'certus_handshake_duration_seconds_bucket{instance="w1:9744",side="client",le="+Inf"}'
        values: '0+10x20'
    alert_rule_test:
      - alertname: CertusSlowHandshakes
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              side: 'server'
            exp_annotations:
              summary: 'Handshakes of w1:9744 take more than a second, as the server'
              description: 'Check the processor load of that machine, then the network.'
  - interval: 1m
    input_series:
      - series: 'certus_proxy_setup_duration_seconds_bucket{instance="w1:9744",side="server",le="1.0"}'
        values: '0+5x20'
      - series: 'certus_proxy_setup_duration_seconds_bucket{instance="w1:9744",side="server",le="2.5"}'
        values: '0+10x20'
      - series: 'certus_proxy_setup_duration_seconds_bucket{instance="w1:9744",side="server",le="+Inf"}'
        values: '0+10x20'
      - series: 'certus_proxy_setup_duration_seconds_bucket{instance="w1:9744",side="client",le="1.0"}'
        values: '0+10x20'
      - series: 'certus_proxy_setup_duration_seconds_bucket{instance="w1:9744",side="client",le="2.5"}'
        values: '0+10x20'
      - series: 'certus_proxy_setup_duration_seconds_bucket{instance="w1:9744",side="client",le="+Inf"}'
        values: '0+10x20'
    alert_rule_test:
      - alertname: CertusSlowProxy
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              side: 'server'
            exp_annotations:
              summary: 'New proxied connections of w1:9744 take more than a second, as the server'
              description: 'If the node is the client, check the peer and the network. If it is the server, check the service.'
  - interval: 1m
    input_series:
      - series: 'certus_program_failing{instance="w1:9744",name="/etc/nginx/tls"}'
        values: '1x20'
      - series: 'certus_program_failing{instance="w1:9744",name="/etc/redis/tls"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusProgramFails
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'w1:9744'
              name: '/etc/nginx/tls'
            exp_annotations:
              summary: 'The application /etc/nginx/tls at w1:9744 lacks its current certificate, or does not use it'
              description: 'certus cluster status has the reason.'
  - interval: 1m
    input_series:
      - series: 'certus_program_expiry_timestamp_seconds{instance="w1:9744",name="/etc/nginx/tls"}'
        values: '7200x20'
      - series: 'certus_program_failing{instance="w1:9744",name="/etc/nginx/tls"}'
        values: '1x20'
      - series: 'certus_program_expiry_timestamp_seconds{instance="w1:9744",name="workload/web"}'
        values: '7200x20'
      - series: 'certus_program_failing{instance="w1:9744",name="workload/web"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusProgramCertificateEnds
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'w1:9744'
              name: '/etc/nginx/tls'
            exp_annotations:
              summary: 'The certificate of /etc/nginx/tls at w1:9744 is expiring or has expired, and was not replaced'
              description: 'certus cluster status and the log of the worker have the reason.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_manual_certificates_due{instance="m1:9743"}'
        values: '1x20'
      - series: 'certus_manager_manual_certificates_due{instance="m2:9743"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusManualCertificatesDue
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: 'Manually issued certificates expire soon, or are no longer trusted'
              description: 'certus cluster status names them. Issue each again with --cluster, or revoke it.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_workload_rules_suspended{instance="m1:9743"}'
        values: '1x20'
      - series: 'certus_manager_workload_rules_suspended{instance="m2:9743"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusWorkloadRulesSuspended
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: 'Rules for workloads are suspended: their workloads get no certificates until you confirm the rules'
              description: 'certus cluster status says what to do.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_admission_rules_suspended{instance="m1:9743"}'
        values: '1x20'
      - series: 'certus_manager_admission_rules_suspended{instance="m2:9743"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusAdmissionRulesSuspended
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'm1:9743'
            exp_annotations:
              summary: 'OIDC join rules are suspended: nobody can join or renew by them until you confirm the rules'
              description: 'certus cluster status says what to do.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_company_signature_expiry_timestamp_seconds{instance="m1:9743"}'
        values: '1000000x20'
      - series: 'certus_manager_company_signature_expiry_timestamp_seconds{instance="m2:9743"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusCompanySignatureExpires
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: 'm1:9743'
            exp_annotations:
              summary: 'The signature of the external CA on the root expires within half a year'
              description: 'certus cluster status says what to do.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_company_signature_expiry_timestamp_seconds{instance="m1:9743"}'
        values: '1x20'
      - series: 'certus_manager_company_signature_expiry_timestamp_seconds{instance="m2:9743"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusCompanySignatureMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'm1:9743'
            exp_annotations:
              summary: 'Applications that trust only the external root CA refuse the cluster'
              description: 'certus cluster status says what to do.'
  - interval: 1m
    input_series:
      - series: 'certus_manager_hardware_failing{instance="m1:9743"}'
        values: '1x20'
      - series: 'certus_manager_hardware_failing{instance="m2:9743"}'
        values: '0x20'
    alert_rule_test:
      - alertname: CertusHardwareFails
        eval_time: 15m
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: 'm1:9743'
            exp_annotations:
              summary: 'A manager cannot use its HSM'
              description: 'certus cluster status says what to do.'
