# Alerts for Prometheus. Scrape each cluster as one job with "tenure" in its name.
# docs/operate/runbook.md has the commands for each symptom.
groups:
  - name: tenure
    rules:
      - alert: TenureNoLeader
        expr: max by (job) (tenure_has_leader) == 0 or max by (job) (up{job=~".*tenure.*"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The cluster has no leader. Start the missing voters, or restore the network between them.
      - alert: TenureNodeDown
        expr: up{job=~".*tenure.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: A node cannot be scraped. Run tenure doctor on its machine.
      - alert: TenureNoQuorumMargin
        expr: max by (job) (2 * (tenure_voters_heard - 1) <= tenure_voters and tenure_voters > 1 and tenure_leads == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: One more failure stops all writes. tenure cluster status shows which voters are down.
      - alert: TenureSplitCluster
        expr: max by (job) (tenure_split_peers) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A second cluster has the same ID, so a key can run in both. tenure cluster health has its address.
      - alert: TenureDegraded
        expr: max by (job) (tenure_degraded) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A member is unhealthy, or there are too few voters. tenure cluster health has the reason and the next step.
      - alert: TenureSlowFsync
        expr: histogram_quantile(0.99, rate(tenure_log_sync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The p99 fsync latency is over 100 ms. Give the node a dedicated or faster disk.
      - alert: TenureLeasesLost
        expr: sum by (job) (increase(tenure_leases_lost_total[10m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Workers are losing their leases, so actions may run twice. Look for paused workers and short leases.
      - alert: TenureLeaseNeedsOperator
        expr: sum by (job) (increase(tenure_operations_total{outcome="expired"}[15m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: An expired lease in a manual scope is blocking callers. See tenure lease --help.
      - alert: TenureLeasesExpired
        expr: max by (job) (tenure_leases_expired) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: Leases have expired and nobody has retried their actions. See tenure list --expired.
      - alert: TenureFrequentTakeovers
        expr: sum by (job) (increase(tenure_steals_total[10m])) > 10
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Leases are being taken over frequently, so actions may run twice. Look for crashing workers.
      - alert: TenureWriteStalls
        expr: max by (job) (rate(tenure_write_stall_seconds_total[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Compaction is falling behind and stalling writes. The nodes need faster disks, more CPU or more memory.
      - alert: TenurePurgeBehind
        expr: max by (job) (tenure_purge_backlog) >= 100000
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Records expire faster than they are purged, so the disks are filling up.
      - alert: TenureDiskLow
        expr: tenure_disk_free_bytes < 4 * tenure_disk_min_free_bytes or predict_linear(tenure_disk_free_bytes[1h], 4 * 3600) < tenure_disk_min_free_bytes
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: The disk is almost full, or will be within four hours.
      - alert: TenureCertificateExpires
        expr: min by (job, instance) (tenure_tls_not_after_seconds) - time() < 30 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A certificate or the CA expires within 30 days. See tenure cert --help.
      - alert: TenureClockRate
        expr: abs(deriv(tenure_present_ms[10m]) / 1000 - 1) > 0.05 and min_over_time(tenure_leads[10m]) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The leader's clock runs more than 5% fast or slow, so leases expire early or late.
      - alert: TenureVersionSkew
        expr: count by (job) (count by (job, version, max_cluster_version) (tenure_build_info)) > 1
        for: 45m
        labels: { severity: warning }
        annotations:
          summary: The nodes run different builds. Finish the upgrade.
      - alert: TenureWaitersNearLimit
        expr: tenure_waiters / tenure_waiters_limit > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The node is near its limit of waiting requests. Look for a stuck holder, or raise max_waiters.
      - alert: TenureQuotaNearLimit
        expr: max by (job, quota) (tenure_quota_records / tenure_quota_records_limit) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A quota is over 90% full, and will reject new keys. See tenure quota list.
      - alert: TenureQuotaRejections
        expr: sum by (job, quota, limit) (rate(tenure_quota_rejections_total[2m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A quota is rejecting new keys. Raise it with tenure quota set, or have its team send less.
      - alert: TenureBackupOld
        expr: min by (job) (tenure_backup_age_seconds) > 2 * 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: No node has written a backup for two hours.
      # Give the standby's scrape target the label `standby`, with its node ID as the value.
      - alert: TenureStandbyBehind
        expr: >-
          max by (job, standby) (label_replace(tenure_member_lag_seconds, "standby", "$1", "member", "(.*)")) > 5
          and on (job, standby) up
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The standby is more than 5 seconds behind, and a failover would lose those results. See tenure cluster health.
      - alert: TenureStandbyAbsent
        expr: >-
          max by (job, standby) (up{job=~".*tenure.*", standby!=""}) unless on (job, standby)
          label_replace(tenure_member_condition{condition!="silent"} and on (job, instance) tenure_leads == 1, "standby", "$1", "member", "(.*)")
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The standby is down, unreachable from the leader, or no longer a member. Only backups protect against the loss of the site.
