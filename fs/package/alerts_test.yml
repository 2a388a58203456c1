# Run with `promtool test rules alerts_test.yml`, or as part of `make test`.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: timers survive an election with a gap of one scrape
    interval: 1m
    input_series:
      - {series: 'cairn_blobs{job="cairn",instance="m1",spare_chunks="0"}', values: '3x8 stale'}
      - {series: 'cairn_blobs{job="cairn",instance="m2",spare_chunks="0"}', values: '_x10 3x120'}
      - {series: 'cairn_blobs{job="cairn",instance="m1",spare_chunks="1"}', values: '0x8 stale'}
      - {series: 'cairn_blobs{job="cairn",instance="m2",spare_chunks="1"}', values: '_x10 0x120'}
      - {series: 'cairn_masters{job="cairn",instance="m1",state="unreachable"}', values: '1x8 stale'}
      - {series: 'cairn_masters{job="cairn",instance="m2",state="unreachable"}', values: '_x10 1x120'}
      - {series: 'cairn_nodes{job="cairn",instance="m1",state="dead"}', values: '1x8 stale'}
      - {series: 'cairn_nodes{job="cairn",instance="m2",state="dead"}', values: '_x10 1x120'}
      - {series: 'cairn_repair_pending_segments{job="cairn",instance="m1"}', values: '4x8 stale'}
      - {series: 'cairn_repair_pending_segments{job="cairn",instance="m2"}', values: '_x10 4x120'}
      - {series: 'cairn_repair_awaited_segments{job="cairn",instance="m1"}', values: '0x8 stale'}
      - {series: 'cairn_repair_awaited_segments{job="cairn",instance="m2"}', values: '_x10 0x120'}
      - {series: 'cairn_repaired_bytes_total{job="cairn",instance="m1"}', values: '0x8 stale'}
      - {series: 'cairn_repaired_bytes_total{job="cairn",instance="m2"}', values: '_x10 0x120'}
      - {series: 'cairn_health_problem{job="cairn",instance="m1",problem="single_master"}', values: '1x8 stale'}
      - {series: 'cairn_health_problem{job="cairn",instance="m2",problem="single_master"}', values: '_x10 1x120'}
      - {series: 'cairn_free_bytes{job="cairn",instance="m1"}', values: '50x8 stale'}
      - {series: 'cairn_free_bytes{job="cairn",instance="m2"}', values: '_x10 50x120'}
      - {series: 'cairn_capacity_bytes{job="cairn",instance="m1"}', values: '1000x8 stale'}
      - {series: 'cairn_capacity_bytes{job="cairn",instance="m2"}', values: '_x10 1000x120'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFilesWithoutSpareChunk"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFilesWithoutSpareChunk"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="CairnFilesWithoutSpareChunk"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnMasterUnreachable"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="CairnMasterUnreachable"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnNodeDead|CairnRepairStuck"})
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="CairnNodeDead"}', value: 1}
          - {labels: '{alertname="CairnRepairStuck"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnHealthDegraded|CairnFillsUp"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="CairnHealthDegraded"}', value: 1}
          - {labels: '{alertname="CairnFillsUp"}', value: 1}

  - name: critical alerts keep firing through an election, once per problem
    interval: 1m
    input_series:
      - {series: 'cairn_lost_blobs{job="cairn",instance="m1"}', values: '2x8 stale'}
      - {series: 'cairn_lost_blobs{job="cairn",instance="m2"}', values: '_x10 2x120'}
      - {series: 'cairn_masters_full{job="cairn",instance="m1"}', values: '1x8 stale'}
      - {series: 'cairn_masters_full{job="cairn",instance="m2"}', values: '_x10 1x120'}
      - {series: 'cairn_older_state{job="cairn",instance="m1"}', values: '1x8 stale'}
      - {series: 'cairn_older_state{job="cairn",instance="m2"}', values: '_x10 1x120'}
      - {series: 'cairn_health_problem{job="cairn",instance="m1",problem="files_lost"}', values: '2x8 stale'}
      - {series: 'cairn_health_problem{job="cairn",instance="m2",problem="files_lost"}', values: '_x10 2x120'}
      - {series: 'cairn_health_problem{job="cairn",instance="m1",problem="nodes_full"}', values: '2x8 stale'}
      - {series: 'cairn_health_problem{job="cairn",instance="m2",problem="nodes_full"}', values: '_x10 2x120'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFilesLost|CairnMastersFull|CairnOlderState|CairnHealthCritical"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="CairnFilesLost"}', value: 1}
          - {labels: '{alertname="CairnMastersFull"}', value: 1}
          - {labels: '{alertname="CairnOlderState"}', value: 1}
          - {labels: '{alertname="CairnHealthCritical"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFilesLost|CairnMastersFull|CairnOlderState|CairnHealthCritical"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="CairnFilesLost"}', value: 1}
          - {labels: '{alertname="CairnMastersFull"}', value: 1}
          - {labels: '{alertname="CairnOlderState"}', value: 1}
          - {labels: '{alertname="CairnHealthCritical"}', value: 1}

  - name: an alert resolves despite the previous elected master's last sample
    interval: 1m
    input_series:
      - {series: 'cairn_lost_blobs{job="cairn",instance="m1"}', values: '2x8 stale'}
      - {series: 'cairn_lost_blobs{job="cairn",instance="m2"}', values: '_x9 0x10'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~"CairnFilesLost"})
        eval_time: 11m
        exp_samples: []

  - name: nothing is scraped
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CairnMetricsMissing"}', value: 1}
          - {labels: '{alertname="CairnNoMasterElected"}', value: 1}

  - name: the elected master exports no cluster metrics
    interval: 1m
    input_series:
      - {series: 'cairn_master_elected{job="cairn",instance="m1"}', values: '1x20'}
      - {series: 'cairn_keys{job="cairn",instance="m1"}', values: '5x4 stale'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="CairnMetricsMissing"}', value: 1}

  - name: one of two clusters disappears
    interval: 1m
    input_series:
      - {series: 'cairn_master_elected{job="cairn",instance="m1"}', values: '1x200'}
      - {series: 'cairn_keys{job="cairn",instance="m1"}', values: '5x200'}
      - {series: 'cairn_build_info{job="cairn",instance="m1"}', values: '1x200'}
      - {series: 'up{job="cairn",instance="m1"}', values: '1x200'}
      - {series: 'cairn_master_elected{job="other",instance="m1"}', values: '1x4 stale'}
      - {series: 'cairn_keys{job="other",instance="m1"}', values: '5x4 stale'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnMetricsMissing"}', value: 1}

  - name: no master is elected
    interval: 1m
    input_series:
      - {series: 'cairn_master_elected{job="cairn",instance="m1"}', values: '1 0x5'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="CairnNoMasterElected"}', value: 1}

  - name: a target of this job is down
    interval: 1m
    input_series:
      - {series: 'cairn_master_elected{job="cairn",instance="m1"}', values: '1x200'}
      - {series: 'cairn_keys{job="cairn",instance="m1"}', values: '5x200'}
      - {series: 'cairn_build_info{job="cairn",instance="m1"}', values: '1x200'}
      - {series: 'up{job="cairn",instance="m1"}', values: '1x200'}
      - {series: 'up{job="cairn",instance="n1"}', values: '0x40'}
      - {series: 'up{job="unrelated",instance="web"}', values: '0x40'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",alertname=~".+"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="CairnTargetDown"}', value: 1}

  - name: S3 gateways alert on lasting failures, but not on client errors or a short burst
    interval: 1m
    input_series:
      - {series: 'cairn_s3_requests_total{job="cairn",instance="g1",operation="GetObject",status="200"}', values: '0+90x30'}
      - {series: 'cairn_s3_requests_total{job="cairn",instance="g1",operation="PutObject",status="503"}', values: '0+10x30'}
      - {series: 'cairn_s3_requests_total{job="cairn",instance="g2",operation="GetObject",status="404"}', values: '0+50x30'}
      - {series: 'cairn_s3_requests_total{job="cairn",instance="g2",operation="Other",status="501"}', values: '0+50x30'}
      - {series: 'cairn_s3_requests_total{job="cairn",instance="g2",operation="PutObject",status="503"}', values: '0x5 500x25'}
      - {series: 'cairn_s3_refused_connections_total{job="cairn",instance="g1"}', values: '0x5 500x25'}
      - {series: 'cairn_s3_refused_connections_total{job="cairn",instance="g2"}', values: '0+3x30'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname=~"CairnS3.+"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname=~"CairnS3.+"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="CairnS3RequestsFail",instance="g1"}', value: 1}
          - {labels: '{alertname="CairnS3RefusesConnections",instance="g2"}', value: 1}

  - name: poor spread and offline devices each fire one alert
    interval: 1m
    input_series:
      - {series: 'cairn_health_problem{job="cairn",instance="m1",problem="poor_spread"}', values: '1x70'}
      - {series: 'cairn_health_problem{job="cairn",instance="m1",problem="devices_offline"}', values: '1x70'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",problem!=""})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="CairnFilesPoorlySpread"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing",problem!=""})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="CairnFilesPoorlySpread"}', value: 1}
          - {labels: '{alertname="CairnDeviceOffline"}', value: 1}

  - name: a lost write fires one alert across an election
    interval: 1m
    input_series:
      - {series: 'cairn_mounts_with_lost_writes{job="cairn",instance="m1"}', values: '0x4 1x3 stale'}
      - {series: 'cairn_mounts_with_lost_writes{job="cairn",instance="m2"}', values: '_x10 1x10'}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing",alertname="CairnMountLostWrites"})
        eval_time: 3m
        exp_samples: []
      - expr: count(ALERTS{alertstate="firing",alertname="CairnMountLostWrites"})
        eval_time: 9m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: only a certificate near its end fires an alert
    interval: 1m
    input_series:
      - {series: 'cairn_s3_certificate_expiry_timestamp_seconds{job="cairn",instance="plain"}', values: '0x20'}
      - {series: 'cairn_s3_certificate_expiry_timestamp_seconds{job="cairn",instance="old"}', values: '86400x20'}
      - {series: 'cairn_s3_certificate_expiry_timestamp_seconds{job="cairn",instance="new"}', values: '8640000x20'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing",alertname="CairnS3CertificateExpires"})
        eval_time: 20m
        exp_samples:
          - {labels: '{instance="old"}', value: 1}

  - name: only queues with failed files, a long wait or a blocked worker fire alerts, across an election
    interval: 1m
    input_series:
      - {series: 'cairn_queue_failed_files{job="cairn",instance="m1",queue="broken"}', values: '2x8 stale'}
      - {series: 'cairn_queue_failed_files{job="cairn",instance="m2",queue="broken"}', values: '_x10 2x10'}
      - {series: 'cairn_queue_failed_files{job="cairn",instance="m1",queue="busy"}', values: '0x20'}
      - {series: 'cairn_queue_oldest_age_seconds{job="cairn",instance="m1",queue="busy"}', values: '3000x20'}
      - {series: 'cairn_queue_oldest_age_seconds{job="cairn",instance="m1",queue="idle"}', values: '3600+60x20'}
      - {series: 'cairn_queue_blocked{job="cairn",instance="m1",queue="busy"}', values: '1x5 0x15'}
      - {series: 'cairn_queue_blocked{job="cairn",instance="m1",queue="webhook:down"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing",queue!=""})
        eval_time: 10m
        exp_samples: []
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing",queue!=""})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnQueueHasFailedFiles",queue="broken"}', value: 1}
          - {labels: '{alertname="CairnQueueStalled",queue="idle"}', value: 1}
          - {labels: '{alertname="CairnQueueStalled",queue="webhook:down"}', value: 1}
