# Alert rules for Prometheus: only what needs a person. Repairs, elections and restarts of daemons take care of themselves.
# Scrape the `http` address of every master, node and mount as one job per cluster, and name this file under `rule_files`.
#
# Only the elected master exports the cluster's metrics, so their `instance` changes at each election. Rules on them
# aggregate by job and look back two minutes, which keeps their timers running. Tests are in alerts_*test.yml.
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
        # The verdict of `cairn status`, except for problems that have a rule of their own.
        expr: job_problem:cairn_health_problem:max{problem!~"files_lost|no_spare_chunk|masters_full|older_state"} == 2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The cluster is critical: {{ $labels.problem }}"
          description: "`cairn status` names the cause and the next step."

      - alert: CairnHealthDegraded
        # The first line excludes problems that have a rule of their own, the second those that are planned or routine.
        expr: >-
          job_problem:cairn_health_problem:max{problem!~"nodes_down|masters_down|master_disk_low|nearly_full",
          problem!~"nodes_in_maintenance|no_code_chunks|repairs_pending|open_files_restoring"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster is degraded: {{ $labels.problem }}"
          description: "`cairn status` names the cause and the next step."

      - alert: CairnMetricsMissing
        # The first half finds one silent cluster among several, the second a Prometheus that scrapes none.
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
          description: "Start the daemon, or remove it from the targets of Prometheus."

      - alert: CairnFilesLost
        expr: max by (job) (last_over_time(cairn_lost_blobs[2m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} files cannot be read"
          description: "More nodes are away than the layout bears. Bring nodes back before anything else; `cairn status` names files, `cairn node list` nodes."

      - alert: CairnFilesWithoutSpareChunk
        # Silent where the layout has no code chunks, and nothing is ever to spare.
        expr: >-
          max by (job) (last_over_time(cairn_blobs{spare_chunks="0"}[2m])) > 0
          and on (job) last_over_time(cairn_blobs{spare_chunks="1"}[2m])
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} files would be lost with one more node"
          description: "Repairs have not made the missing chunks yet. `cairn heal status` says what they wait for."

      - alert: CairnNoMasterElected
        expr: max by (job) (cairn_master_elected) == 0 or absent(cairn_master_elected)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No master is elected: nothing can be opened or written"
          description: "A majority of the masters has to run and to reach one another. Each says at /readyz what it lacks."

      - alert: CairnMastersFull
        expr: max by (job) (last_over_time(cairn_masters_full[2m])) == 1
        labels: {severity: critical}
        annotations:
          summary: "The masters take nothing new, for want of disk space"
          description: "Delete files, or add space to the disks that `cairn status` names."

      - alert: CairnOlderState
        expr: max by (job) (last_over_time(cairn_older_state[2m])) == 1
        labels: {severity: critical}
        annotations:
          summary: "The masters may lack changes, and nothing is written until somebody decides"
          description: "Start the masters with their latest data, or see `cairn orphans list`: `adopt` has files back, `delete` goes on without them."

      - alert: CairnMasterUnreachable
        expr: max by (job) (last_over_time(cairn_masters{state="unreachable"}[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} masters do not answer"
          description: "With a majority gone, nothing works. Start them, or replace them: `cairn master add`, `cairn master remove`."

      - alert: CairnMasterBackupOld
        # Silent unless a master has the setting [backup].
        expr: >-
          time() - max by (job) (cairn_master_backup_timestamp_seconds)
          > 2 * max by (job) (cairn_master_backup_interval_seconds > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The latest backup of the masters is {{ $value | humanizeDuration }} old"
          description: "The elected master's log names the cause. Every master needs the setting [backup], and backups pause while CairnOlderState fires."

      - alert: CairnMasterDiskFillsUp
        expr: cairn_master_disk_free_bytes < 2 * cairn_master_disk_floor_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left on the disk of its data"

      - alert: CairnNodeDead
        expr: max by (job) (last_over_time(cairn_nodes{state="dead"}[2m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are dead"
          description: "Their chunks are made again elsewhere. Bring each back, or remove it: `cairn node remove`."

      - alert: CairnRepairStuck
        expr: >-
          max by (job) (last_over_time(cairn_repair_pending_segments[2m]) - last_over_time(cairn_repair_awaited_segments[2m])) > 0
          and sum by (job) (rate(cairn_repaired_bytes_total[30m])) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} segments miss chunks, and none is rebuilt"
          description: "There may be fewer nodes with room than the layout has chunks. `cairn heal status` and the elected master's log say more."

      - alert: CairnFillsUp
        # Under 10 % free; or under 40 %, and a week like the last 24 hours would use the rest. Growth is measured in stored
        # bytes, and outages are excluded, because free space also drops while nodes are away.
        expr: >-
          (job:cairn_free_ratio:max < 0.1
          or (job:cairn_free_ratio:max < 0.4
          and 7 * (job:cairn_stored_bytes:max - job:cairn_stored_bytes:max offset 1d) > job:cairn_free_bytes:max))
          unless on (job) job_problem:cairn_health_problem:max{problem=~"too_few_nodes|older_state"} > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster is nearly full, or will be within a week"
          description: "Add nodes or disks: chunks move there by themselves."

      - alert: CairnNodeRecordsDamaged
        expr: cairn_node_records_damaged == 1
        labels: {severity: warning}
        annotations:
          summary: "The records of {{ $labels.instance }} are damaged"
          description: "`cairn scrub status` says what to do. The disk may be failing."

      - alert: CairnChunksStayDamaged
        expr: cairn_node_damaged_chunks > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} damaged chunks on {{ $labels.instance }} are not repaired"
