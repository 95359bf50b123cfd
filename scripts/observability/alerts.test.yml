# promtool test rules alerts.test.yml: for each alert, an hour after which it fires, and one after
# which it is silent.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'tenure_has_leader{job="tenure",instance="a"}', values: '0+0x60' }
      - { series: 'tenure_has_leader{job="tenure",instance="b"}', values: '0+0x60' }
    alert_rule_test:
      - alertname: TenureNoLeader
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: critical }
            exp_annotations:
              summary: The cluster has no leader. Start the missing voters, or restore the network between them.
  - interval: 1m
    input_series:
      - { series: 'tenure_has_leader{job="tenure",instance="a"}', values: '0+0x60' }
      - { series: 'tenure_has_leader{job="tenure",instance="b"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureNoLeader
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure",instance="a"}', values: '0+0x60' }
    alert_rule_test:
      - alertname: TenureNodeDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, instance: a, severity: warning }
            exp_annotations:
              summary: A node cannot be scraped. Run tenure doctor on its machine.
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure",instance="a"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureNodeDown
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_voters{job="tenure",instance="a"}', values: '3+0x60' }
      - { series: 'tenure_voters_heard{job="tenure",instance="a"}', values: '2+0x60' }
      - { series: 'tenure_leads{job="tenure",instance="a"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureNoQuorumMargin
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: critical }
            exp_annotations:
              summary: One more failure stops all writes. tenure cluster status shows which voters are down.
  - interval: 1m
    input_series:
      - { series: 'tenure_voters{job="tenure",instance="a"}', values: '5+0x60' }
      - { series: 'tenure_voters_heard{job="tenure",instance="a"}', values: '4+0x60' }
      - { series: 'tenure_leads{job="tenure",instance="a"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureNoQuorumMargin
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_log_sync_seconds_bucket{job="tenure",instance="a",le="0.05"}', values: '0+90x60' }
      - { series: 'tenure_log_sync_seconds_bucket{job="tenure",instance="a",le="0.4"}', values: '0+100x60' }
      - { series: 'tenure_log_sync_seconds_bucket{job="tenure",instance="a",le="+Inf"}', values: '0+100x60' }
    alert_rule_test:
      - alertname: TenureSlowFsync
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, instance: a, severity: warning }
            exp_annotations:
              summary: The p99 fsync latency is over 100 ms. Give the node a dedicated or faster disk.
  - interval: 1m
    input_series:
      - { series: 'tenure_log_sync_seconds_bucket{job="tenure",instance="a",le="0.05"}', values: '0+100x60' }
      - { series: 'tenure_log_sync_seconds_bucket{job="tenure",instance="a",le="0.4"}', values: '0+100x60' }
      - { series: 'tenure_log_sync_seconds_bucket{job="tenure",instance="a",le="+Inf"}', values: '0+100x60' }
    alert_rule_test:
      - alertname: TenureSlowFsync
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_leases_lost_total{job="tenure",instance="a"}', values: '0+1x60' }
    alert_rule_test:
      - alertname: TenureLeasesLost
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: warning }
            exp_annotations:
              summary: Workers are losing their leases, so actions may run twice. Look for paused workers and short leases.
  - interval: 1m
    input_series:
      - { series: 'tenure_leases_lost_total{job="tenure",instance="a"}', values: '100+0x60' }
    alert_rule_test:
      - alertname: TenureLeasesLost
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_operations_total{job="tenure",instance="a",outcome="expired"}', values: '0+1x60' }
    alert_rule_test:
      - alertname: TenureLeaseNeedsOperator
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: warning }
            exp_annotations:
              summary: An expired lease in a manual scope is blocking callers. See tenure lease --help.
  - interval: 1m
    input_series:
      - { series: 'tenure_operations_total{job="tenure",instance="a",outcome="expired"}', values: '3+0x60' }
    alert_rule_test:
      - alertname: TenureLeaseNeedsOperator
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_purge_backlog{job="tenure",instance="a"}', values: '100000+0x60' }
    alert_rule_test:
      - alertname: TenurePurgeBehind
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: warning }
            exp_annotations:
              summary: Records expire faster than they are purged, so the disks are filling up.
  - interval: 1m
    input_series:
      - { series: 'tenure_purge_backlog{job="tenure",instance="a"}', values: '0+0x50 100000+0x10' }
    alert_rule_test:
      - alertname: TenurePurgeBehind
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_disk_free_bytes{job="tenure",instance="a"}', values: '20000-100x60' }
      - { series: 'tenure_disk_min_free_bytes{job="tenure",instance="a"}', values: '256+0x60' }
    alert_rule_test:
      - alertname: TenureDiskLow
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, instance: a, severity: critical }
            exp_annotations:
              summary: The disk is almost full, or will be within four hours.
  - interval: 1m
    input_series:
      - { series: 'tenure_disk_free_bytes{job="tenure",instance="a"}', values: '20000+0x60' }
      - { series: 'tenure_disk_min_free_bytes{job="tenure",instance="a"}', values: '256+0x60' }
    alert_rule_test:
      - alertname: TenureDiskLow
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_tls_not_after_seconds{job="tenure",instance="a",certificate="ca"}', values: '2000000+0x60' }
    alert_rule_test:
      - alertname: TenureCertificateExpires
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, instance: a, severity: warning }
            exp_annotations:
              summary: A certificate or the CA expires within 30 days. See tenure cert --help.
  - interval: 1m
    input_series:
      - { series: 'tenure_tls_not_after_seconds{job="tenure",instance="a",certificate="ca"}', values: '3000000+0x60' }
    alert_rule_test:
      - alertname: TenureCertificateExpires
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_present_ms{job="tenure",instance="a"}', values: '0+66000x60' }
      - { series: 'tenure_leads{job="tenure",instance="a"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureClockRate
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, instance: a, severity: warning }
            exp_annotations:
              summary: The leader's clock runs more than 5% fast or slow, so leases expire early or late.
  - interval: 1m
    input_series:
      - { series: 'tenure_present_ms{job="tenure",instance="a"}', values: '0+60100x60' }
      - { series: 'tenure_leads{job="tenure",instance="a"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureClockRate
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_build_info{job="tenure",instance="a",version="1"}', values: '1+0x60' }
      - { series: 'tenure_build_info{job="tenure",instance="b",version="2"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureVersionSkew
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: warning }
            exp_annotations:
              summary: The nodes run different builds. Finish the upgrade.
  - interval: 1m
    input_series:
      - { series: 'tenure_build_info{job="tenure",instance="a",version="1"}', values: '1+0x20' }
      - { series: 'tenure_build_info{job="tenure",instance="b",version="2"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureVersionSkew
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_waiters{job="tenure",instance="a"}', values: '90+0x60' }
      - { series: 'tenure_waiters_limit{job="tenure",instance="a"}', values: '100+0x60' }
    alert_rule_test:
      - alertname: TenureWaitersNearLimit
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, instance: a, severity: warning }
            exp_annotations:
              summary: The node is near its limit of waiting requests. Look for a stuck holder, or raise max_waiters.
  - interval: 1m
    input_series:
      - { series: 'tenure_waiters{job="tenure",instance="a"}', values: '70+0x60' }
      - { series: 'tenure_waiters_limit{job="tenure",instance="a"}', values: '100+0x60' }
    alert_rule_test:
      - alertname: TenureWaitersNearLimit
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_backup_age_seconds{job="tenure",instance="a"}', values: '9000+0x60' }
      - { series: 'tenure_backup_age_seconds{job="tenure",instance="b"}', values: '8000+0x60' }
    alert_rule_test:
      - alertname: TenureBackupOld
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: warning }
            exp_annotations:
              summary: No node has written a backup for two hours.
  - interval: 1m
    input_series:
      - { series: 'tenure_backup_age_seconds{job="tenure",instance="a"}', values: '9000+0x60' }
      - { series: 'tenure_backup_age_seconds{job="tenure",instance="b"}', values: '60+0x60' }
    alert_rule_test:
      - alertname: TenureBackupOld
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_degraded{job="tenure",instance="a"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureDegraded
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: warning }
            exp_annotations:
              summary: A member is unhealthy, or there are too few voters. tenure cluster health has the reason and the next step.
  - interval: 1m
    input_series:
      - { series: 'tenure_degraded{job="tenure",instance="a"}', values: '0+0x60' }
    alert_rule_test:
      - alertname: TenureDegraded
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_leases_expired{job="tenure",instance="a"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureLeasesExpired
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: warning }
            exp_annotations:
              summary: Leases have expired and nobody has retried their actions. See tenure list --expired.
  - interval: 1m
    input_series:
      - { series: 'tenure_leases_expired{job="tenure",instance="a"}', values: '1+0x20 0+0x40' }
    alert_rule_test:
      - alertname: TenureLeasesExpired
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_steals_total{job="tenure",instance="a"}', values: '0+2x60' }
    alert_rule_test:
      - alertname: TenureFrequentTakeovers
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: warning }
            exp_annotations:
              summary: Leases are being taken over frequently, so actions may run twice. Look for crashing workers.
  - interval: 1m
    input_series:
      - { series: 'tenure_steals_total{job="tenure",instance="a"}', values: '0+0x30 50+0x30' }
    alert_rule_test:
      - alertname: TenureFrequentTakeovers
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_write_stall_seconds_total{job="tenure",instance="a"}', values: '0+6x60' }
    alert_rule_test:
      - alertname: TenureWriteStalls
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, severity: warning }
            exp_annotations:
              summary: Compaction is falling behind and stalling writes. The nodes need faster disks, more CPU or more memory.
  - interval: 1m
    input_series:
      - { series: 'tenure_write_stall_seconds_total{job="tenure",instance="a"}', values: '0+1x60' }
    alert_rule_test:
      - alertname: TenureWriteStalls
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_quota_records{job="tenure",instance="a",quota="team-a/*"}', values: '91+0x60' }
      - { series: 'tenure_quota_records_limit{job="tenure",instance="a",quota="team-a/*"}', values: '100+0x60' }
    alert_rule_test:
      - alertname: TenureQuotaNearLimit
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, quota: team-a/*, severity: warning }
            exp_annotations:
              summary: A quota is over 90% full, and will reject new keys. See tenure quota list.
  - interval: 1m
    input_series:
      - { series: 'tenure_quota_records{job="tenure",instance="a",quota="team-a/*"}', values: '90+0x60' }
      - { series: 'tenure_quota_records_limit{job="tenure",instance="a",quota="team-a/*"}', values: '100+0x60' }
    alert_rule_test:
      - alertname: TenureQuotaNearLimit
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_quota_rejections_total{job="tenure",instance="a",quota="team-a/*",limit="rate"}', values: '0+1x60' }
    alert_rule_test:
      - alertname: TenureQuotaRejections
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, quota: team-a/*, limit: rate, severity: warning }
            exp_annotations:
              summary: A quota is rejecting new keys. Raise it with tenure quota set, or have its team send less.
  - interval: 1m
    input_series:
      - { series: 'tenure_quota_rejections_total{job="tenure",instance="a",quota="team-a/*",limit="rate"}', values: '0+0x56 50+0x3' }
    alert_rule_test:
      - alertname: TenureQuotaRejections
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure",instance="d",standby="4"}', values: '1+0x60' }
      - { series: 'tenure_member_lag_seconds{job="tenure",instance="a",member="4"}', values: '9+0x60' }
    alert_rule_test:
      - alertname: TenureStandbyBehind
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, standby: "4", severity: warning }
            exp_annotations:
              summary: The standby is more than 5 seconds behind, and a failover would lose those results. See tenure cluster health.
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure",instance="d",standby="4"}', values: '1+0x60' }
      - { series: 'tenure_member_lag_seconds{job="tenure",instance="a",member="4"}', values: '0+0x60' }
      - { series: 'tenure_member_lag_seconds{job="tenure",instance="a",member="2"}', values: '9+0x60' }
    alert_rule_test:
      - alertname: TenureStandbyBehind
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure",instance="d",standby="4"}', values: '1+0x60' }
      - { series: 'tenure_leads{job="tenure",instance="a"}', values: '1+0x60' }
      - { series: 'tenure_member_condition{job="tenure",instance="a",member="4",condition="silent"}', values: '1+0x60' }
      - { series: 'up{job="tenure-removed",instance="d",standby="4"}', values: '0+0x60' }
    alert_rule_test:
      - alertname: TenureStandbyAbsent
        eval_time: 60m
        exp_alerts:
          - exp_labels: { job: tenure, standby: "4", severity: warning }
            exp_annotations:
              summary: The standby is down, unreachable from the leader, or no longer a member. Only backups protect against the loss of the site.
          - exp_labels: { job: tenure-removed, standby: "4", severity: warning }
            exp_annotations:
              summary: The standby is down, unreachable from the leader, or no longer a member. Only backups protect against the loss of the site.
  - interval: 1m
    input_series:
      - { series: 'up{job="tenure",instance="d",standby="4"}', values: '1+0x60' }
      - { series: 'tenure_leads{job="tenure",instance="a"}', values: '1+0x60' }
      - { series: 'tenure_member_condition{job="tenure",instance="a",member="4",condition="healthy"}', values: '1+0x60' }
      - { series: 'up{job="tenure",instance="a"}', values: '1+0x60' }
    alert_rule_test:
      - alertname: TenureStandbyAbsent
        eval_time: 60m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'tenure_split_peers{job="tenure",instance="a"}', values: '0 1 0 2+0x60' }
    alert_rule_test:
      - alertname: TenureSplitCluster
        eval_time: 1m
        exp_alerts: []
      - alertname: TenureSplitCluster
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: tenure, severity: critical }
            exp_annotations:
              summary: A second cluster has the same ID, so a key can run in both. tenure cluster health has its address.
