# Tests that span hours, evaluated every 30 minutes to keep them fast.
rule_files: [alerts.yml]
evaluation_interval: 30m
tests:
  - name: a healthy cluster fires no alert
    interval: 30m
    input_series:
      - {series: 'cairn_master_elected{job="cairn",instance="m1"}', values: '1x8'}
      - {series: 'cairn_keys{job="cairn",instance="m1"}', values: '5x8'}
      - {series: 'cairn_build_info{job="cairn",instance="m1"}', values: '1x8'}
      - {series: 'up{job="cairn",instance="m1"}', values: '1x8'}
      - {series: 'cairn_lost_blobs{job="cairn",instance="m1"}', values: '0x8'}
      - {series: 'cairn_blobs{job="cairn",instance="m1",spare_chunks="0"}', values: '0x8'}
      - {series: 'cairn_blobs{job="cairn",instance="m1",spare_chunks="1"}', values: '0x8'}
      - {series: 'cairn_health_problem{job="cairn",instance="m1",problem="nodes_full"}', values: '0x8'}
      - {series: 'cairn_free_bytes{job="cairn",instance="m1"}', values: '900x8'}
      - {series: 'cairn_capacity_bytes{job="cairn",instance="m1"}', values: '1000x8'}
      - {series: 'cairn_master_backup_timestamp_seconds{job="cairn",instance="m1"}', values: '0x8'}
      - {series: 'cairn_master_backup_interval_seconds{job="cairn",instance="m1"}', values: '0x8'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 3h
        exp_samples: []

  - name: maintenance and progressing repairs fire no alert
    interval: 30m
    input_series:
      - {series: 'cairn_master_elected{job="cairn",instance="m1"}', values: '1x8'}
      - {series: 'cairn_keys{job="cairn",instance="m1"}', values: '5x8'}
      - {series: 'cairn_build_info{job="cairn",instance="m1"}', values: '1x8'}
      - {series: 'up{job="cairn",instance="m1"}', values: '1x8'}
      - {series: 'cairn_health_problem{job="cairn",instance="m1",problem="nodes_in_maintenance"}', values: '1x8'}
      - {series: 'cairn_health_problem{job="cairn",instance="m1",problem="repairs_pending"}', values: '1x8'}
      - {series: 'cairn_repair_pending_segments{job="cairn",instance="m1"}', values: '4x8'}
      - {series: 'cairn_repair_awaited_segments{job="cairn",instance="m1"}', values: '0x8'}
      - {series: 'cairn_repaired_bytes_total{job="cairn",instance="m1"}', values: '0+100x8'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 3h
        exp_samples: []

  - name: the latest backup of any master is older than two intervals
    interval: 30m
    input_series:
      - {series: 'cairn_master_backup_interval_seconds{job="cairn",instance="m1"}', values: '3600x8'}
      - {series: 'cairn_master_backup_timestamp_seconds{job="cairn",instance="m1"}', values: '0x8'}
      - {series: 'cairn_master_backup_timestamp_seconds{job="cairn",instance="m2"}', values: '1800x8'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnMasterBackupOld"})
        eval_time: 3h
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnMasterBackupOld"})
        eval_time: 3h30m
        exp_samples:
          - {labels: '{alertname="CairnMasterBackupOld"}', value: 1}

  - name: hourly backups fire no alert
    interval: 30m
    input_series:
      - {series: 'cairn_master_backup_interval_seconds{job="cairn",instance="m1"}', values: '3600x8'}
      - {series: 'cairn_master_backup_timestamp_seconds{job="cairn",instance="m1"}', values: '0 0 3600 3600 7200 7200 10800 10800'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnMasterBackupOld"})
        eval_time: 3h30m
        exp_samples: []

  - name: a one-hour burst of 2 % fires no alert
    interval: 30m
    input_series:
      - {series: 'cairn_capacity_bytes{job="cairn",instance="m1"}', values: '100000x54'}
      - {series: 'cairn_stored_bytes{job="cairn",instance="m1"}', values: '0 1000 2000x52'}
      - {series: 'cairn_free_bytes{job="cairn",instance="m1"}', values: '100000 99000 98000x52'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFillsUp"})
        eval_time: 90m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFillsUp"})
        eval_time: 2h
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFillsUp"})
        eval_time: 26h
        exp_samples: []

  - name: steady growth fills the rest within a week
    interval: 30m
    input_series:
      - {series: 'cairn_capacity_bytes{job="cairn",instance="m1"}', values: '100000x54'}
      - {series: 'cairn_stored_bytes{job="cairn",instance="m1"}', values: '60000+150x54'}
      - {series: 'cairn_free_bytes{job="cairn",instance="m1"}', values: '40000-150x54'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFillsUp"})
        eval_time: 2h
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFillsUp"})
        eval_time: 26h
        exp_samples:
          - {labels: '{alertname="CairnFillsUp"}', value: 1}

  - name: slow growth fires no alert
    interval: 30m
    input_series:
      - {series: 'cairn_capacity_bytes{job="cairn",instance="m1"}', values: '100000x54'}
      - {series: 'cairn_stored_bytes{job="cairn",instance="m1"}', values: '65000+30x54'}
      - {series: 'cairn_free_bytes{job="cairn",instance="m1"}', values: '35000-30x54'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFillsUp"})
        eval_time: 26h
        exp_samples: []

  - name: a node outage does not count as a full cluster
    interval: 30m
    input_series:
      - {series: 'cairn_capacity_bytes{job="cairn",instance="m1"}', values: '100000x54'}
      - {series: 'cairn_free_bytes{job="cairn",instance="m1"}', values: '0x8'}
      - {series: 'cairn_health_problem{job="cairn",instance="m1",problem="too_few_nodes"}', values: '2x8'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFillsUp|CairnHealthCritical"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="CairnHealthCritical"}', value: 1}

  - name: disk problems of individual daemons fire alerts
    interval: 30m
    input_series:
      - {series: 'cairn_master_elected{job="cairn",instance="m1"}', values: '1x8'}
      - {series: 'cairn_keys{job="cairn",instance="m1"}', values: '5x8'}
      - {series: 'cairn_build_info{job="cairn",instance="m1"}', values: '1x8'}
      - {series: 'up{job="cairn",instance="m1"}', values: '1x8'}
      - {series: 'cairn_master_disk_free_bytes{job="cairn",instance="m1"}', values: '100x8'}
      - {series: 'cairn_master_disk_floor_bytes{job="cairn",instance="m1"}', values: '64x8'}
      - {series: 'cairn_node_records_damaged{job="cairn",instance="n1"}', values: '1x8'}
      - {series: 'cairn_node_damaged_chunks{job="cairn",instance="n1"}', values: '3x8'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="CairnMasterDiskFillsUp"}', value: 1}
          - {labels: '{alertname="CairnNodeRecordsDamaged"}', value: 1}
          - {labels: '{alertname="CairnChunksStayDamaged"}', value: 1}
