# Alerts of a region. Every metric here is made by some metrics.rs (node/tests/node/tidy.rs checks).
groups:
  - name: pspd
    rules:
      - alert: PspdDown
        expr: up{job="pspd"} == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.instance }} does not answer"
          description: "One node down is survived; a second one of three stops writes."
      - alert: PspdRestarts
        expr: changes(process_start_time_seconds{job="pspd"}[15m]) > 2
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.instance }} keeps restarting"
      - alert: PspdMixedVersions
        expr: count(count by (version) (pspd_build_info)) > 1
        for: 24h
        labels: { severity: ticket }
        annotations:
          summary: "Nodes run different versions for a day"
      # 99.99 % in 30 days: burning 14.4 times as fast spends two percent of the budget in an hour. `connect` answers 501 where there is no browser pool.
      - alert: PspdErrorBudgetBurn
        expr: |
          sum(rate(psp_http_requests_total{status="5xx",route!~".*/connect"}[1h])) / sum(rate(psp_http_requests_total[1h])) > 14.4 * 0.0001
          and
          sum(rate(psp_http_requests_total{status="5xx",route!~".*/connect"}[5m])) / sum(rate(psp_http_requests_total[5m])) > 14.4 * 0.0001
        labels: { severity: page }
        annotations:
          summary: "Requests fail fourteen times as often as the objective allows"
      - alert: PspdErrorBudgetSlowBurn
        expr: |
          sum(rate(psp_http_requests_total{status="5xx",route!~".*/connect"}[6h])) / sum(rate(psp_http_requests_total[6h])) > 6 * 0.0001
          and
          sum(rate(psp_http_requests_total{status="5xx",route!~".*/connect"}[30m])) / sum(rate(psp_http_requests_total[30m])) > 6 * 0.0001
        labels: { severity: ticket }
        annotations:
          summary: "Requests fail six times as often as the objective allows"
      - alert: PspdGroupWithoutLeader
        expr: sum by (group) (psp_raft_leads) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "The group {{ $labels.group }} has no leader"
          description: "Its sessions take no writes: a majority of its nodes does not run, or they do not reach each other. `pspd cluster status` shows which."
      - alert: PspdFewerThanThreeCopies
        expr: sum by (group) (psp_raft_votes{group=~"r[0-9]+-s[0-9]+"}) < 3 and on () count(up{job="pspd"}) >= 3
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The shard {{ $labels.group }} has {{ $value }} copies in place of three"
          description: "The loss of one more node may stop its writes. Start the node that is away, or let another one join: after cluster.replace_after, the copy is made anew on a node that has none."
      - alert: PspdUnderReplicated
        expr: max(psp_shards_under_replicated) > 0 and on () count(up{job="pspd"}) >= 3
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} shards of a region have fewer replicas than it should have"
          description: "`pspd region status` shows the region. Let more nodes join it, or lower the number with `pspd region replicas`."
      - alert: PspdNodeLost
        expr: max(psp_nodes_lost) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} nodes have been silent for longer than cluster.replace_after"
          description: "Their replicas are replaced where other nodes can take them. `pspd cluster status` shows them as lost: start them again, or remove them with `pspd node remove`."
      - alert: PspdMovesDoNotEnd
        expr: max(psp_groups_moving) > 0
        for: 2h
        labels: { severity: ticket }
        annotations:
          summary: "Replicas have been moving for two hours: {{ $value }} groups are left"
          description: "`pspd cluster status` shows where to, and the log of each group's leader what it waits for. Usual causes are a node that does not answer, a full disk, or more data than cluster.copy_rate moves in this time."
      - alert: PspdSlowWrites
        expr: histogram_quantile(0.99, sum by (le) (rate(psp_service_write_seconds_bucket[10m]))) > 0.25
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "One write of a hundred takes more than 250 ms"
          description: "A slow disk on a majority, a lost node, or too much load: `pspd cluster status` shows lag."
      - alert: PspdRefusesConnections
        expr: rate(psp_http_connections_refused_total[5m]) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.instance }} has as many connections as it may"
      - alert: PspdManyOpenFiles
        expr: process_open_fds{job="pspd"} > 100000
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.instance }} has {{ $value }} files open"
      - alert: PspdMetaStale
        expr: psp_meta_staleness_seconds > 10
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.instance }} has not heard of tenants and plans for {{ $value }} s"
          description: "It is cut off, or the meta group has no leader. Sessions go on; keys that are made or revoked elsewhere are not known here, and after keys.auth_max_age no tenant's key is."
      - alert: PspdUsageSinkBehind
        expr: min_over_time(psp_usage_sink_behind_records[15m]) > 0 and increase(psp_usage_sink_failures_total[15m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "The usage sink lacks {{ $value }} records that {{ $labels.instance }} has for it"
          description: "It fails or refuses them: the node's log says which. Nothing is lost, they wait in the ledgers."
      - alert: PspdUsageEventsRefused
        expr: increase(psp_usage_sink_refused_events_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "The usage sink has refused events of {{ $labels.instance }} for good"
          description: "They are set aside, and not billed yet. The node's log names their tenants; pspd usage refused TENANT lists and resends them."
      - alert: PspdDiskFull
        expr: psp_log_no_room == 1 or psp_disk_short == 1
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.instance }} has no room on its disk"
          description: "It leads nothing more. When a majority of nodes has no room, writes are refused; reads and deletions go on. All returns by itself when there is room."
      - alert: PspdDamage
        expr: increase(psp_scrub_damage_total[1h]) > 0 or increase(psp_replica_repairs_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.instance }} found damaged data"
          description: "It is rebuilt from another node by itself. A disk that does this once does it again: replace it."
      - alert: PspdRepairStuck
        expr: psp_replicas_in_repair > 0
        for: 15m
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.instance }} cannot rebuild a damaged replica"
          description: "The group has one copy less. The node's log says why: no other node gives a whole one that is new enough."
      - alert: PspdScrubLate
        expr: time() - psp_scrub_last_pass_seconds > 7 * 86400
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.instance }} has not read all of its data for a week"
          description: "There is more than storage.scrub_rate reads in storage.scrub_every, or the disk does not answer."
      - alert: PspdSick
        expr: psp_node_sick == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.instance }} is too slow to lead: {{ $labels.reason }}"
          description: "It has given its leaderships to others. With a second one of three like it, writes become slow."
      - alert: PspdMasterKeyMissing
        expr: increase(psp_master_key_missing_total[5m]) > 0
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.instance }} lacks master key {{ $labels.key }}"
          description: "Copies of sessions wait for it, and what is under it cannot be read there. Put the key back into the file of `secrets.master_key`, which is read every ten seconds."
      - alert: PspdCertificateEnds
        expr: psp_certificate_expires_seconds - time() < 21 * 86400
        labels: { severity: ticket }
        annotations:
          summary: "The certificate for {{ $labels.for }} of node {{ $labels.instance }} ends in less than three weeks"
          description: "Put new files in the place of the old ones. They are taken over while the node runs."
      - alert: PspdApiKeysEnd
        expr: psp_api_keys_ending > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} API keys end in less than two weeks"
          description: "Their programs are refused from then on. `pspd key rotate` puts others in their place."
      - alert: PspdErasureWaits
        expr: min_over_time(psp_erasures_waiting[6h]) == 1
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.instance }} still has on its disk what was erased six hours ago"
          description: "Receipts are open until it has left the disk. The node's log says why it stays."
      # A backup is overdue while it runs, too: keep the limit above the time that a full one takes.
      - alert: PspdBackupOverdue
        expr: max(psp_backup_overdue_seconds) > 6 * 3600
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "A verified backup has been due for {{ $value | humanizeDuration }}"
          description: "Runs fail or take too long, or no node can run them. The console's Backups page says which."
      - alert: PspdBackupFailed
        expr: max(psp_backup_failed) == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The cluster has failed to create, verify or prune its backups"
          description: "The console's Backups page has the error. A failed backup is repeated within an hour, and a failed pruning after the next backup."
      - alert: PspdBackupPlaceMissing
        expr: psp_backup_node_ready == 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.instance }} cannot run backups"
          description: "The Backups page of its console says why. Usually it does not find the cluster's place at backup.to: mount the shared folder, or correct its AWS_ variables."
      - alert: PspdRegionLost
        expr: max by (lost) (psp_region_lost) == 1
        labels: { severity: page }
        annotations:
          summary: "The region with the number {{ $labels.lost }} is lost"
          description: "Others serve what its tenants want taken over. It comes back by itself when its nodes do: `pspd region status`."
      - alert: PspdRegionSilent
        expr: max by (region) (up{job="pspd"}) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "No node of region {{ $labels.region }} answers"
          description: "Tenants with manual failover wait for `pspd region failover`. Say it only of a region that serves nobody."
      - alert: PspdLinkCut
        expr: rate(psp_node_detours_total[5m]) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Node {{ $labels.instance }} reaches some others only by way of a third"
          description: "Everything works, more slowly, for as long as there is a way round: `pspd cluster status` on both sides shows which nodes do not answer."
      - alert: PspdCopiesBehind
        expr: psp_copies_lag_seconds > 60
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Region {{ $labels.to }} is behind what node {{ $labels.instance }} leads"
          description: "If the region of {{ $labels.instance }} is lost now, what region number {{ $labels.to }} lacks waits until it is back, and may be a conflict then."
      - alert: PspdSuccessorSilent
        expr: rate(psp_copies_degraded_total[5m]) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Requests of `geo-sync` tenants do without the region that would take over, or are refused"
          description: "It does not answer node {{ $labels.instance }}. It comes back by itself, or `pspd region failover` says that it is lost: then the next region takes its place."
      - alert: PspdConflictsWait
        expr: sum(psp_conflicts_waiting) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} versions of sessions were lost with a region and found again"
          description: "`pspd region status` says of which tenants. They choose: `pspd session conflicts`, then `pspd session choose`, or the same by HTTP."
