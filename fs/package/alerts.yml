# Alert rules for Prometheus: only what needs a person. Repairs, elections and restarts of daemons take care of themselves.
# Scrape the `http` address of every master, node and mount as one job, and name this file under `rule_files`.
groups:
  - name: cairn
    rules:
      - alert: CairnFilesLost
        expr: cairn_lost_blobs > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} files cannot be read"
          description: "More nodes are away than the layout bears. Bring nodes back before anything else; `cairn status` names files, `cairn node list` nodes."

      - alert: CairnFilesWithoutSpareChunk
        # Silent where the layout has no code chunks, and nothing is ever to spare.
        expr: cairn_blobs{spare_chunks="0"} > 0 and on (instance) cairn_blobs{spare_chunks="1"} >= 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} files would be lost with one more node"
          description: "Repairs have not made the missing chunks yet. `cairn heal status` says what they wait for."

      - alert: CairnNoMasterElected
        expr: (sum(cairn_master_elected) or vector(0)) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No master is elected: nothing can be opened or written"
          description: "A majority of the masters has to run and to reach one another. Each says at /readyz what it lacks."

      - alert: CairnMastersFull
        expr: cairn_masters_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The masters take nothing new, for want of disk space"
          description: "Delete files, or add space to the disks that `cairn status` names."

      - alert: CairnOlderState
        expr: cairn_older_state == 1
        labels: {severity: critical}
        annotations:
          summary: "The masters may lack changes, and nothing is written until somebody decides"
          description: "Start the masters with their latest data, or see `cairn orphans list`: `adopt` has files back, `delete` goes on without them."

      - alert: CairnMasterUnreachable
        expr: cairn_masters{state="unreachable"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} masters do not answer"
          description: "With a majority gone, nothing works. Start them, or replace them: `cairn master add`, `cairn master remove`."

      - alert: CairnMasterBackupOld
        # Silent unless a master has the setting [backup].
        expr: time() - max(cairn_master_backup_timestamp_seconds) > 2 * max(cairn_master_backup_interval_seconds > 0)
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
        expr: cairn_nodes{state="dead"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are dead"
          description: "Their chunks are made again elsewhere. Bring each back, or remove it: `cairn node remove`."

      - alert: CairnRepairStuck
        expr: >-
          cairn_repair_pending_segments - cairn_repair_awaited_segments > 0
          and rate(cairn_repaired_bytes_total[30m]) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} segments miss chunks, and none is rebuilt"
          description: "There may be fewer nodes with room than the layout has chunks. `cairn heal status` and the elected master's log say more."

      - alert: CairnFillsUp
        expr: cairn_free_bytes / (cairn_capacity_bytes > 0) < 0.1 or predict_linear(cairn_free_bytes[1d], 7 * 86400) < 0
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
