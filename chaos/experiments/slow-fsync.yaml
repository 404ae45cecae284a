name: slow-fsync
description: Delays every fsync on every node by 150 ms, as on hard disks or throttled volumes. The cluster must keep serving, and must replace a killed leader.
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
