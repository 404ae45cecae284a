# What has to be told when: `promtool test rules tests/alerts.yml`. Time goes by in steps of 15 seconds; "0x9" is the same value ten times.

rule_files:
  - ../deploy/prometheus/alerts.yml
evaluation_interval: 15s

tests:
  - name: All is well, elections now and then included
    interval: 15s
    input_series:
      - series: 'up{job="quorate", instance="n1"}'
        values: 1x80
      - series: 'up{job="quorate", instance="n2"}'
        values: 1x80
      - series: 'quorate_has_leader{job="quorate", instance="n1"}'
        values: 1x20 0 1x59
      - series: 'quorate_leader_changes_total{job="quorate", instance="n1"}'
        values: 1x20 2 3x59
      - series: 'quorate_log_flush_seconds_bucket{job="quorate", instance="n1", le="0.005"}'
        values: 0+100x80
      - series: 'quorate_log_flush_seconds_bucket{job="quorate", instance="n1", le="+Inf"}'
        values: 0+100x80
      - series: 'quorate_peer_lag_entries{job="quorate", instance="n1", node="2"}'
        values: 40x80
      - series: 'quorate_peer_clock_seconds{job="quorate", instance="n1", node="2"}'
        values: 0.01x80
      - series: 'quorate_peer_lag_entries{job="quorate", instance="n1", node="3"}'
        values: NaN NaN NaN
      - series: 'quorate_services_without_room{job="quorate", instance="n1"}'
        values: 0x80
      - series: 'quorate_tasks_waiting{job="quorate", instance="n1"}'
        values: 0x10 3x10 0x59
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 6m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 20m
        exp_samples: [{value: 0}]

  - name: One node is down, then two
    interval: 15s
    input_series:
      - series: 'up{job="quorate", instance="n1"}'
        values: 1x40
      - series: 'up{job="quorate", instance="n2"}'
        values: 0x40
      - series: 'up{job="quorate", instance="n3"}'
        values: 1x20 0x19
      - series: 'quorate_has_leader{job="quorate", instance="n1"}'
        values: 1x20 0x19
    promql_expr_test:
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateNodeDown"}', value: 1}
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="QuorateNodeDown"}', value: 2}
          - {labels: '{alertname="QuorateNoQuorum"}', value: 1}
          - {labels: '{alertname="QuorateNoLeader"}', value: 1}

  - name: A node is cut off, far behind, its disk is slow and its clock wrong; the leader changes all the time; tasks find no room
    interval: 15s
    input_series:
      - series: 'quorate_has_leader{job="quorate", instance="n1"}'
        values: 1x80
      - series: 'quorate_has_leader{job="quorate", instance="n2"}'
        values: 0x80
      - series: 'quorate_leader_changes_total{job="quorate", instance="n1"}'
        values: 0+1x80
      - series: 'quorate_peer_lag_entries{job="quorate", instance="n1", node="2"}'
        values: 20000x80
      - series: 'quorate_peer_clock_seconds{job="quorate", instance="n1", node="2"}'
        values: -60x80
      - series: 'quorate_log_flush_seconds_bucket{job="quorate", instance="n2", le="0.1"}'
        values: 0+90x80
      - series: 'quorate_log_flush_seconds_bucket{job="quorate", instance="n2", le="0.25"}'
        values: 0+100x80
      - series: 'quorate_log_flush_seconds_bucket{job="quorate", instance="n2", le="+Inf"}'
        values: 0+100x80
      - series: 'quorate_services_without_room{job="quorate", instance="n1"}'
        values: 2x80
      - series: 'quorate_tasks_waiting{job="quorate", instance="n1"}'
        values: 1x80
      - series: 'quorate_attention_items{job="quorate", instance="n1", kind="service"}'
        values: 1x80
      - series: 'quorate_attention_items{job="quorate", instance="n1", kind="backup"}'
        values: 0x80
    promql_expr_test:
      - expr: sum by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuorateNeedsAttention"}', value: 1}
          - {labels: '{alertname="QuorateNodeCutOff"}', value: 1}
          - {labels: '{alertname="QuorateLeaderFlaps"}', value: 1}
          - {labels: '{alertname="QuorateNodeLags"}', value: 1}
          - {labels: '{alertname="QuorateSlowDisk"}', value: 1}
          - {labels: '{alertname="QuorateNoRoom"}', value: 1}
          - {labels: '{alertname="QuorateWrongClock"}', value: 1}
    alert_rule_test:
      - alertname: QuorateNoRoom
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: Tasks find no room
              description: 3 services and single tasks have waited for a fitting instance for ten minutes.
              runbook: runbook.md#tasks-find-no-room
