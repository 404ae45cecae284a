name: mixed
description: Injects random faults of every kind, some at the same time, while keeping a majority of the nodes available. `soak` runs this experiment repeatedly.
steadyState:
  - probe: api
    tolerate: 20s
    abortAfter: 60s
  - probe: members
  - probe: services
random: {count: 14, within: 110s}
actions:
  kill-leader: {actionId: cp:node-kill, targets: {nodes: leader}, parameters: {restartAfter: 500ms..6s}, weight: 3}
  kill-node: {actionId: cp:node-kill, targets: {nodes: random}, parameters: {restartAfter: 500ms..10s}, weight: 2}
  pause-leader: {actionId: cp:node-pause, targets: {nodes: leader}, duration: 200ms..10s, weight: 2}
  pause-node: {actionId: cp:node-pause, targets: {nodes: random}, duration: 1s..15s}
  cut-leader: {actionId: cp:partition, targets: {nodes: leader}, duration: 2s..12s, weight: 2}
  cut-two: {actionId: cp:partition, targets: {nodes: COUNT(2)}, duration: 3s..12s}
  cut-out: {actionId: cp:partition, targets: {nodes: leader}, parameters: {direction: out}, duration: 3s..10s}
  cut-in: {actionId: cp:partition, targets: {nodes: leader}, parameters: {direction: in}, duration: 3s..10s}
  bad-line: {actionId: cp:link, targets: {nodes: random}, parameters: {latency: 60ms, jitter: 30ms, lossPercent: 5}, duration: 5s..15s, weight: 2}
  power-cut: {actionId: cp:power-cut, targets: {nodes: random}, duration: 1s..5s, weight: 2}
  disk-full: {actionId: cp:disk-full, targets: {nodes: random}, duration: 3s..8s}
  disk-errors: {actionId: cp:disk-errors, targets: {nodes: random}, duration: 3s..8s}
  hand-over: {actionId: cp:leader-transfer, targets: {nodes: COUNT(1) of followers}}
  kill-agent: {actionId: agent:kill, targets: {agents: COUNT(2)}, parameters: {restartAfter: 500ms..8s}, weight: 3}
  kill-machine: {actionId: agent:machine-kill, targets: {agents: random}, parameters: {restartAfter: 2s..8s}, weight: 2}
  pause-agent: {actionId: agent:pause, targets: {agents: random}, duration: 1s..12s}
  # An agent sends nothing for five seconds after a registration request, so a shorter partition might drop no packets.
  cut-agents: {actionId: agent:partition, targets: {agents: PERCENT(50)}, duration: 7s..15s, weight: 2}
recoverWithin: 60s
