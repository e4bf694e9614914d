# Alerts on the metrics in docs/reference/metrics.md. The job is called certus.
# Checked and run by promtool: promtool test rules alerts.test.yaml
groups:
  - name: certus
    rules:
      - alert: CertusAway
        expr: 'up{job="certus"} == 0'
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} does not answer Prometheus'
          description: 'Run systemctl status on that machine, then read the log. If all nodes are away, check the worker that fetches their metrics.'
      - alert: CertusNotReady
        expr: 'certus_ready == 0'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} is not ready'
          description: 'Run certus doctor on that machine. GET /ready has the reasons.'
      - alert: CertusNoLeader
        expr: 'certus_manager_leader_known == 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} knows no leader: nothing is issued, renewed or revoked there'
          description: 'certus cluster status names the managers that are down. Start them.'
      - alert: CertusVoterAway
        expr: 'certus_manager_voters_away > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} voting managers are unreachable from {{ $labels.instance }}'
          description: 'certus cluster status names them.'
      - alert: CertusAddressUnresolved
        expr: 'certus_manager_addresses_unresolved > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot resolve the addresses of {{ $value }} managers'
          description: 'Its log names them (CT-3314). Correct DNS, or run certus manager start --advertise HOST:PORT there.'
      - alert: CertusManagerBehind
        expr: 'certus_manager_member_behind_entries > 1000'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Manager {{ $labels.manager }} lacks {{ $value }} entries of the Raft log'
          description: 'Look at its log, its disk and its network.'
      - alert: CertusClockOff
        expr: 'abs(certus_manager_clock_offset_seconds) > 10'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The clock of {{ $labels.manager }} is {{ $value }} s off that of {{ $labels.instance }}'
          description: 'Run timedatectl on both machines (CT-3301).'
      - alert: CertusNodeClockOff
        expr: 'abs(certus_clock_offset_seconds) > 10'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The clock of {{ $labels.instance }} is {{ $value }} s off the managers'''
          description: 'Run timedatectl on that machine (CT-3301).'
      - alert: CertusSlowCommits
        expr: 'histogram_quantile(0.99, sum by (le, instance) (rate(certus_manager_commit_duration_seconds_bucket[5m]))) > 1'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Commits of {{ $labels.instance }} take {{ $value }} s'
          description: 'Check the disks of the managers, then the network between them.'
      - alert: CertusSnapshotsFail
        expr: 'increase(certus_manager_snapshots_total{outcome="failed"}[1h]) > 3'
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot bring another manager up to date'
          description: 'Read the logs of both managers.'
      - alert: CertusForwardingFails
        expr: 'increase(certus_manager_proposals_forwarded_total{outcome="failed"}[10m]) > 20'
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot reach the leader'
          description: 'Run certus doctor on that machine.'
      - alert: CertusNodesOverdue
        expr: 'max by (cluster) ((certus_manager_nodes_overdue - certus_manager_nodes_expired) * on (job, instance) group_left (cluster) certus_cluster_info) > 0'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} nodes of {{ $labels.cluster }} did not renew in time'
          description: 'certus cluster status names them (CT-3307).'
      # An expired worker can renew by itself for 30 days (recover_within). After that, it needs an approval.
      - alert: CertusNodesExpired
        expr: 'max by (cluster) (certus_manager_nodes_expired * on (job, instance) group_left (cluster) certus_cluster_info) > 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The certificates of {{ $value }} nodes of {{ $labels.cluster }} have expired'
          description: 'certus cluster status says how to bring each node back. If their machines are gone, run certus node remove --expired 1d.'
      - alert: CertusCallsFail
        expr: 'sum by (cluster) (max by (cluster, alarm) ((certus_manager_alarms{alarm="route_refused"} or certus_manager_alarms{alarm="route_fails"}) * on (job, instance) group_left (cluster) certus_cluster_info)) > 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Calls on {{ $value }} routes of {{ $labels.cluster }} are refused or fail'
          description: 'certus cluster status names them (CT-3325, CT-3326).'
      - alert: CertusServiceDown
        expr: 'max by (cluster) (certus_manager_alarms{alarm="service_down"} * on (job, instance) group_left (cluster) certus_cluster_info) > 0'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} services of {{ $labels.cluster }} have no healthy replica'
          description: 'certus service list names them (CT-3115).'
      - alert: CertusReplicaDown
        expr: 'max by (cluster) (certus_manager_alarms{alarm="replica_down"} * on (job, instance) group_left (cluster) certus_cluster_info) > 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} services of {{ $labels.cluster }} have a replica that is down'
          description: 'certus service list names them (CT-3117).'
      - alert: CertusWorkersOffline
        expr: 'max by (cluster) (certus_manager_alarms{alarm="worker_away"} * on (job, instance) group_left (cluster) certus_cluster_info) > 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} workers of {{ $labels.cluster }} are connected to no manager'
          description: 'certus cluster status names them (CT-3321).'
      - alert: CertusRenewalsFail
        expr: 'increase(certus_renewals_total{outcome="failed"}[1h]) > 3 and ignoring (outcome) increase(certus_renewals_total{outcome="ok"}[1h]) == 0'
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} gets no new certificate'
          description: 'Its log has the reasons.'
      - alert: CertusCertificateUnsaved
        expr: 'certus_certificate_unsaved == 1'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} cannot save its renewed certificate, and has it only in memory'
          description: 'Free space on its disk before you restart it (CT-3302).'
      # A node renews at two thirds of the lifetime, so with a quarter left it has made many attempts.
      - alert: CertusCertificateEnds
        expr: '(certus_certificate_not_after_seconds{certificate="leaf"} - time()) / (certus_certificate_not_after_seconds{certificate="leaf"} - certus_certificate_not_before_seconds{certificate="leaf"}) < 0.25'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The certificate of {{ $labels.instance }} was not renewed: {{ $value | humanizePercentage }} of its lifetime is left'
          description: 'Run certus doctor on that machine. Its log has the reasons (CT-3307).'
      - alert: CertusCertificateEnded
        expr: 'certus_certificate_not_after_seconds{certificate="leaf"} < time()'
        labels:
          severity: critical
        annotations:
          summary: 'The certificate of {{ $labels.instance }} has expired'
          description: 'Run certus doctor on that machine.'
      - alert: CertusRootEnds
        expr: 'max by (cluster) (certus_certificate_not_after_seconds{certificate="root"} * on (job, instance) group_left (cluster) certus_cluster_info) - time() < 730 * 86400'
        labels:
          severity: warning
        annotations:
          summary: 'The root of {{ $labels.cluster }} expires within two years'
          description: 'Rotate the root: certus cluster root rotate (CT-3332).'
      - alert: CertusRootNeeded
        expr: 'certus_manager_root_offline == 1 and certus_manager_issuing_until_timestamp_seconds - time() < 30 * 86400'
        labels:
          severity: critical
        annotations:
          summary: 'Issuing stops within 30 days unless the root key is brought online'
          description: 'Bring the root key online: certus cluster root bring-online FILE (CT-4124).'
      - alert: CertusServicesOverdue
        expr: 'certus_manager_services_overdue > 0 and certus_manager_leading == 1'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} certificates of ACME clients were not renewed in time'
          description: 'certus cluster status names them. Check their ACME clients.'
      - alert: CertusAccountsSuspended
        expr: 'certus_manager_accounts_suspended > 0 and certus_manager_leading == 1'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} ACME accounts are suspended, and get no certificates'
          description: 'Check them with certus acme accounts, then run certus acme confirm.'
      - alert: CertusApprovalsWait
        expr: 'certus_manager_approvals_waiting > 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} requests wait for approval'
          description: 'certus approve lists them.'
      - alert: CertusRotationUnfinished
        expr: '(certus_manager_rotation_finish_timestamp_seconds > 0) < time() and certus_manager_leading == 1'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'The root rotation should have finished, but the previous root is still trusted'
          description: 'certus cluster status names the applications and pods that the rotation waits for.'
      - alert: CertusBackupOld
        expr: 'time() - certus_manager_last_backup_timestamp_seconds > 2 * 86400 and certus_manager_leading == 1'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'The cluster has no backup from the last two days'
          description: 'Look at the timer or the CronJob that runs certus cluster backup.'
      - alert: CertusRevocationListOld
        expr: 'certus_manager_revocation_lists_incomplete > 0'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'A CRL on {{ $labels.instance }} is incomplete: applications such as nginx may accept a revoked client'
          description: 'certus cluster crl names the CRL, and the manager that must sign it. Start that manager, or bring the root key online.'
      - alert: CertusRevocationsStale
        expr: 'certus_revocations_stale == 1'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} has had no contact with a manager for too long, and may accept a revoked peer'
          description: 'Run certus doctor on that machine.'
      - alert: CertusHandshakesRefused
        expr: 'sum by (instance, outcome) (rate(certus_handshakes_total{outcome!="ok"}[5m])) > 1'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} refuses more than one connection a second: {{ $labels.outcome }}'
          description: 'Run certus node failures on that machine.'
      - alert: CertusSlowHandshakes
        expr: 'histogram_quantile(0.9, sum by (le, instance, side) (rate(certus_handshake_duration_seconds_bucket[5m]))) > 1'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Handshakes of {{ $labels.instance }} take more than a second, as the {{ $labels.side }}'
          description: 'Check the processor load of that machine, then the network.'
      - alert: CertusSlowProxy
        expr: 'histogram_quantile(0.9, sum by (le, instance, side) (rate(certus_proxy_setup_duration_seconds_bucket[5m]))) > 1'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'New proxied connections of {{ $labels.instance }} take more than a second, as the {{ $labels.side }}'
          description: 'If the node is the client, check the peer and the network. If it is the server, check the service.'
      - alert: CertusAcceptFails
        expr: 'increase(certus_accept_failures_total[5m]) > 0'
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot accept new connections'
          description: 'Raise LimitNOFILE in its systemd unit (CT-3303).'
      # For configured certificates. Fires with a quarter of the lifetime left, but at most three weeks before the expiry.
      - alert: CertusSourceEnds
        expr: 'certus_source_not_after_seconds - time() < clamp_max((certus_source_not_after_seconds - certus_source_not_before_seconds) / 4, 21 * 86400)'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The certificate of {{ $labels.source }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          description: 'Renew it, and replace the files. The node loads them without a restart.'
      - alert: CertusSourceEnded
        expr: 'certus_source_not_after_seconds < time()'
        labels:
          severity: critical
        annotations:
          summary: 'The certificate of {{ $labels.source }} on {{ $labels.instance }} has expired'
          description: 'Replace the files. The node loads them without a restart.'
      # Fires with a third of the CRL's lifetime left, but at most three weeks before the expiry.
      - alert: CertusCrlEnds
        expr: 'certus_source_crl_next_update_seconds - time() < clamp_max((certus_source_crl_next_update_seconds - certus_source_crl_this_update_seconds) / 3, 21 * 86400)'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'A CRL in {{ $labels.source }} on {{ $labels.instance }} expires soon'
          description: 'Create new CRLs with `certus ca crl`, and replace the file before peers are refused.'
      - alert: CertusCrlEnded
        expr: 'certus_source_crl_next_update_seconds < time()'
        labels:
          severity: critical
        annotations:
          summary: 'A CRL in {{ $labels.source }} on {{ $labels.instance }} has expired'
          description: 'Replace the file. Peers of that CA are refused, unless `crl_outdated` is `accept`.'
      - alert: CertusSourceFails
        expr: 'certus_source_failing == 1'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot use {{ $labels.source }}'
          description: 'Its log has the reason. Meanwhile the node keeps using the last good certificate or JWT keys.'
      # The timestamp survives a restart, and also covers a certificate that was found before the first scrape.
      - alert: CertusForeignCertificate
        expr: '(certus_ct_found_timestamp_seconds > 0) > time() - 86400 or increase(certus_ct_unknown_certificates_total[1d]) > 0'
        labels:
          severity: critical
        annotations:
          summary: 'Somebody got a public certificate for {{ $labels.name }}'
          description: 'CT-3123: the log of {{ $labels.instance }} names its issuer and key.'
      # If the search API has a rate limit, the first search for many names can take some hours.
      - alert: CertusCtNotSearched
        expr: 'time() - certus_ct_checked_timestamp_seconds > 6 * 3600'
        for: 3h
        labels:
          severity: warning
        annotations:
          summary: 'Certificate Transparency is not searched for {{ $labels.name }}'
          description: 'The log of {{ $labels.instance }} has the reason. If it shows a rate limit, set watch_ct.token_file.'
      - alert: CertusTaskFails
        expr: 'certus_task_failing == 1'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The task {{ $labels.task }} of {{ $labels.instance }} fails'
          description: 'The log of the node has the reason. While publish fails, applications miss revocations. While an audit task fails, audit entries are missing. While reload fails, the node keeps its previous configuration, and may not start again.'
      - alert: CertusProgramFails
        expr: 'certus_program_failing == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The application {{ $labels.name }} at {{ $labels.instance }} lacks its current certificate, or does not use it'
          description: 'certus cluster status has the reason.'
      - alert: CertusProgramCertificateEnds
        expr: 'certus_program_expiry_timestamp_seconds - time() < 86400 and certus_program_failing == 1 or certus_program_expiry_timestamp_seconds < time()'
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'The certificate of {{ $labels.name }} at {{ $labels.instance }} is expiring or has expired, and was not replaced'
          description: 'certus cluster status and the log of the worker have the reason.'
      - alert: CertusManualCertificatesDue
        expr: 'certus_manager_manual_certificates_due > 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Manually issued certificates expire soon, or are no longer trusted'
          description: 'certus cluster status names them. Issue each again with --cluster, or revoke it.'
      - alert: CertusWorkloadRulesSuspended
        expr: 'certus_manager_workload_rules_suspended > 0'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Rules for workloads are suspended: their workloads get no certificates until you confirm the rules'
          description: 'certus cluster status says what to do.'
      - alert: CertusAdmissionRulesSuspended
        expr: 'certus_manager_admission_rules_suspended > 0'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: 'OIDC join rules are suspended: nobody can join or renew by them until you confirm the rules'
          description: 'certus cluster status says what to do.'
      - alert: CertusCompanySignatureExpires
        expr: '(certus_manager_company_signature_expiry_timestamp_seconds > time()) - time() < 183 * 86400'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The signature of the external CA on the root expires within half a year'
          description: 'certus cluster status says what to do.'
      - alert: CertusCompanySignatureMissing
        expr: '(certus_manager_company_signature_expiry_timestamp_seconds > 0) <= time()'
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'Applications that trust only the external root CA refuse the cluster'
          description: 'certus cluster status says what to do.'
      - alert: CertusHardwareFails
        expr: 'certus_manager_hardware_failing > 0'
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'A manager cannot use its HSM'
          description: 'certus cluster status says what to do.'
