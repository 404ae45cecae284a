name: slow-fsync
description: Every fsync of every node takes 150 ms longer, as on hard disks or throttled volumes. The cluster has to serve, and to replace a killed leader.
steadyState:
  - probe: api
    tolerate: 10s
  - probe: members
  - probe: services
actions:
  slow:
    actionId: cp:fsync-delay
    targets: {nodes: ALL}
    parameters: {delayMilliseconds: 150}
    at: 2s
    duration: 26s
  kill:
    actionId: cp:node-kill
    targets: {nodes: leader}
    parameters: {restartAfter: 16s}
    at: 12s
recoverWithin: 30s
