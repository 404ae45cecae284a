# Alerts about Quorate's control plane. They take for granted that every node is a target (its `health` address) of the job "quorate":
#
#   scrape_configs:
#     - job_name: quorate
#       static_configs:
#         - targets: ["10.0.0.1:6572", "10.0.0.2:6572", "10.0.0.3:6572"]
#   rule_files: ["alerts.yml"]
#
# What to do about each is in the section of runbook.md that it names.

groups:
  - name: quorate
    rules:
      - alert: QuorateNoQuorum
        expr: sum by (job) (up{job="quorate"}) <= count by (job) (up{job="quorate"}) / 2
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Half of Quorate's nodes or more are down
          description: "{{ $value }} nodes answer. Nothing can be changed until a majority does; tasks go on running."
          runbook: runbook.md#lost-quorum

      - alert: QuorateNoLeader
        expr: max by (job) (quorate_has_leader{job="quorate"}) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Quorate has no leader
          description: No node that answers knows a leader. Calls wait, and then fail.
          runbook: runbook.md#no-leader

      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The node at {{ $labels.instance }} is down"
          description: It has not answered for a minute. The others go on without it, and one more may be one too many.
          runbook: runbook.md#a-node-is-down

      - alert: QuorateNodeCutOff
        expr: quorate_has_leader{job="quorate"} == 0 and on (job) max by (job) (quorate_has_leader{job="quorate"}) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The node at {{ $labels.instance }} finds no leader, and others do"
          description: It runs and cannot reach the others at their peer addresses, or may not vote.
          runbook: runbook.md#a-node-is-cut-off

      - alert: QuorateLeaderFlaps
        # An election counts twice: the old leader is gone, the new one is there.
        expr: max by (job) (increase(quorate_leader_changes_total{job="quorate"}[15m])) > 6
        labels:
          severity: warning
        annotations:
          summary: Quorate's leader keeps changing
          description: "The leader has come or gone {{ $value | printf \"%.0f\" }} times within 15 minutes. Each time calls wait for about a second."
          runbook: runbook.md#the-leader-keeps-changing

      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_log_flush_seconds_bucket{job="quorate"}[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of the node at {{ $labels.instance }} is slow"
          description: "One flush of the log in a hundred takes {{ $value | humanizeDuration }} or more. Writes wait for it."
          runbook: runbook.md#a-disk-is-slow

      - alert: QuorateWrongClock
        expr: abs(quorate_peer_clock_seconds{job="quorate"}) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of node {{ $labels.node }} and that of the leader are apart"
          description: "By {{ $value | printf \"%.0f\" }} seconds. One of the two is wrong."
          runbook: runbook.md#a-clock-is-wrong

      - alert: QuorateNodeLags
        expr: quorate_peer_lag_entries{job="quorate"} > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} is behind the leader"
          description: "It lacks {{ $value }} entries of the log. Until it has them it does not count towards a majority in time."
          runbook: runbook.md#a-node-lags

      - alert: QuorateNoRoom
        expr: max by (job) (quorate_services_without_room{job="quorate"} + quorate_tasks_waiting{job="quorate"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Tasks find no room
          description: "{{ $value }} services and single tasks have waited for a fitting instance for ten minutes."
          runbook: runbook.md#tasks-find-no-room

      - alert: QuorateNeedsAttention
        expr: max by (job, kind) (quorate_attention_items{job="quorate"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Something of the kind {{ $labels.kind }} needs attention"
          description: "`quorate status` lists {{ $value }} such items, each with its cause."
          runbook: runbook.md#something-needs-attention
