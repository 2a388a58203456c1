# Prometheus alert rules for conditions that need an operator. Routine repairs, elections and restarts do not alert.
# Scrape the `http` address of every master, node, mount and S3 gateway as one job per cluster, and list this file
# under `rule_files`. In a cluster with credentials, the job needs `authorization: {credentials_file: FILE}`, with the
# file from `cairn security monitoring-token`.
#
# Only the elected master exports the cluster's metrics, so their `instance` changes at each election. The rules
# aggregate by job and look back two minutes, so that an election does not reset their timers.
# Tests are in alerts_*test.yml.
groups:
  - name: cairn
    rules:
      - record: job_problem:cairn_health_problem:max
        expr: max by (job, problem) (last_over_time(cairn_health_problem[2m]))

      - record: job:cairn_free_bytes:max
        expr: max by (job) (last_over_time(cairn_free_bytes[2m]))

      - record: job:cairn_free_ratio:max
        expr: job:cairn_free_bytes:max / max by (job) (last_over_time(cairn_capacity_bytes[2m]) > 0)

      - record: job:cairn_stored_bytes:max
        expr: max by (job) (last_over_time(cairn_stored_bytes[2m]))

      - alert: CairnHealthCritical
        # The health reported by `cairn status`, except for problems that have their own rule.
        expr: job_problem:cairn_health_problem:max{problem!~"files_lost|no_spare_chunk|masters_full|older_state"} == 2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The cluster is critical: {{ $labels.problem }}"
          description: "Run `cairn status` for the cause and the next step."

      - alert: CairnHealthDegraded
        # The first line excludes problems that have their own rule; the second excludes planned or routine problems.
        expr: >-
          job_problem:cairn_health_problem:max{problem!~"nodes_down|masters_down|master_disk_low|nearly_full|poor_spread|devices_offline",
          problem!~"nodes_in_maintenance|no_code_chunks|repairs_pending|open_files_restoring"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster is degraded: {{ $labels.problem }}"
          description: "Run `cairn status` for the cause and the next step."

      - alert: CairnMetricsMissing
        # The first clause detects one missing cluster among several; the second detects that no cluster is scraped.
        expr: >-
          (group by (job) (last_over_time(cairn_master_elected[1d])) unless on (job) cairn_keys)
          or absent_over_time(cairn_master_elected[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The cluster's metrics are missing, so most alerts cannot fire"
          description: "Run `cairn status`, and check that Prometheus scrapes the `http` address of every master."

      - alert: CairnTargetDown
        expr: up == 0 and on (job) last_over_time(cairn_build_info[1d])
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: "Start the daemon, renew the monitoring token, or remove the target from Prometheus."

      - alert: CairnFilesLost
        expr: max by (job) (last_over_time(cairn_lost_blobs[2m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Unreadable files: {{ $value }}"
          description: "More chunks are unavailable or corrupt than the layout tolerates. Restart any stopped nodes first. `cairn status` lists the files, and `cairn node list` shows the nodes."

      - alert: CairnFilesWithoutSpareChunk
        # Does not fire if the layout has no code chunks, because files then never have a spare chunk.
        expr: >-
          max by (job) (last_over_time(cairn_blobs{spare_chunks="0"}[2m])) > 0
          and on (job) last_over_time(cairn_blobs{spare_chunks="1"}[2m])
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Files that one more node failure would make unreadable: {{ $value }}"
          description: "The missing chunks have not been rebuilt yet. Run `cairn heal status` to see what blocks the repair."

      - alert: CairnFilesPoorlySpread
        expr: job_problem:cairn_health_problem:max{problem="poor_spread"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Files have too many chunks on one host or in one rack"
          description: "Do not stop a host until repair has moved them. Run `cairn heal status`, and check that every host has free space."

      - alert: CairnNoMasterElected
        expr: max by (job) (cairn_master_elected) == 0 or absent(cairn_master_elected)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No master is elected, so files cannot be opened or written"
          description: "A majority of the masters must be running and able to reach each other. Check /readyz on each master."

      - alert: CairnMastersFull
        expr: max by (job) (last_over_time(cairn_masters_full[2m])) == 1
        labels: {severity: critical}
        annotations:
          summary: "The masters refuse new data because their disks are full"
          description: "Delete files, or add space to the disks that `cairn status` lists."

      - alert: CairnMountLostWrites
        expr: max by (job) (last_over_time(cairn_mounts_with_lost_writes[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Mounts that have lost a write: {{ $value }}"
          description: "`cairn status` names each mount, its latest lost file and the cause. The mount's log has all files. `cairn client acknowledge` ends this alert."

      - alert: CairnOlderState
        expr: max by (job) (last_over_time(cairn_older_state[2m])) == 1
        labels: {severity: critical}
        annotations:
          summary: "The metadata is outdated, and writes are suspended until an administrator accepts or replaces it"
          description: "Start the masters with their latest data, or run `cairn orphans list`. `cairn orphans adopt --all` recovers the listed files; `cairn orphans delete --yes` permanently deletes them and accepts the metadata."

      - alert: CairnMasterUnreachable
        expr: max by (job) (last_over_time(cairn_masters{state="unreachable"}[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Unreachable masters: {{ $value }}"
          description: "The cluster stops if it loses quorum. Start the masters, or replace them with `cairn server replace-disk` (separate daemons: `cairn master add` and `cairn master remove`)."

      - alert: CairnMasterBackupOld
        # Fires only if a master has a [backup] section in its configuration.
        expr: >-
          time() - max by (job) (cairn_master_backup_timestamp_seconds)
          > 2 * max by (job) (cairn_master_backup_interval_seconds > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The latest backup of the masters is {{ $value | humanizeDuration }} old"
          description: "Check the elected master's log for the cause. Every master needs a [backup] section, and backups pause while CairnOlderState fires."

      - alert: CairnQueueHasFailedFiles
        expr: max by (job, queue) (last_over_time(cairn_queue_failed_files[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Failed files in the queue {{ $labels.queue }}: {{ $value }}"
          description: "`cairn queue show {{ $labels.queue }}` lists the errors. End their cause and run `cairn queue retry`, or give up on the files with `cairn queue skip`."

      - alert: CairnQueueStalled
        expr: >-
          max by (job, queue) (last_over_time(cairn_queue_oldest_age_seconds[2m])) >= 3600
          or max by (job, queue) (last_over_time(cairn_queue_blocked[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The workers of the queue {{ $labels.queue }} are missing, blocked or an hour behind"
          description: "Run `cairn status` for the cause and the next step."

      - alert: CairnMasterDiskFillsUp
        expr: cairn_master_disk_free_bytes < 2 * cairn_master_disk_floor_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B free on its data disk"

      - alert: CairnNodeDead
        expr: max by (job) (last_over_time(cairn_nodes{state="dead"}[2m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Dead nodes: {{ $value }}"
          description: "Chunks of dead nodes are rebuilt on other nodes. Restart each dead node, or remove it with `cairn node remove`."

      - alert: CairnDeviceOffline
        expr: job_problem:cairn_health_problem:max{problem="devices_offline"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A device of a node is offline"
          description: "Its chunks are rebuilt on other devices. `cairn status` names the device and the cause."

      - alert: CairnRepairStuck
        expr: >-
          max by (job) (last_over_time(cairn_repair_pending_segments[2m]) - last_over_time(cairn_repair_awaited_segments[2m])) > 0
          and sum by (job) (rate(cairn_repaired_bytes_total[30m])) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Repair is making no progress; segments with missing chunks: {{ $value }}"
          description: "Too few nodes may have free space for the layout. Check `cairn heal status` and the elected master's log."

      - alert: CairnFillsUp
        # Fires below 10 % free space, or below 40 % if the last 24 hours' growth would fill the rest within a week.
        # Growth is measured in stored bytes, and outages are excluded, because free space also drops while nodes are down.
        expr: >-
          (job:cairn_free_ratio:max < 0.1
          or (job:cairn_free_ratio:max < 0.4
          and 7 * (job:cairn_stored_bytes:max - job:cairn_stored_bytes:max offset 1d) > job:cairn_free_bytes:max))
          unless on (job) job_problem:cairn_health_problem:max{problem=~"too_few_nodes|older_state"} > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster is nearly full, or will be within a week"
          description: "Add nodes or disks. Chunks are rebalanced automatically."

      - alert: CairnNodeRecordsDamaged
        expr: cairn_node_records_damaged == 1
        labels: {severity: warning}
        annotations:
          summary: "The local metadata of {{ $labels.instance }} is damaged"
          description: "Run `cairn scrub status` for the next step. The disk may be failing."

      - alert: CairnChunksStayDamaged
        expr: cairn_node_damaged_chunks > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "Unrepaired damaged chunks on {{ $labels.instance }}: {{ $value }}"

      - alert: CairnS3RequestsFail
        # 501 is the response to a feature that Cairn lacks, which some clients probe routinely.
        expr: >-
          sum by (job, instance) (rate(cairn_s3_requests_total{status=~"5..",status!="501"}[5m]))
          / sum by (job, instance) (rate(cairn_s3_requests_total[5m])) > 0.05
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its S3 requests"
          description: "Check the gateway's `/readyz` and log, and run `cairn status`."

      - alert: CairnS3RefusesConnections
        expr: rate(cairn_s3_refused_connections_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing S3 connections"
          description: "Raise `max_connections` in the gateway's configuration, or add a gateway."

      - alert: CairnS3CertificateExpires
        expr: (cairn_s3_certificate_expiry_timestamp_seconds > 0) - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} has expired, or expires within 7 days"
          description: "Replace the files `tls_certificate` and `tls_key`. The gateway needs no restart."
