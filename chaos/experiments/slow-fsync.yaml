name: slow-fsync
description: Every fsync of every node takes 150 ms longer, as on hard disks or throttled volumes. The cluster has to serve, hand leadership over, and replace a killed leader.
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
    duration: 36s
  transfer:
    actionId: cp:leader-transfer
    targets: {nodes: COUNT(1) of followers}
    at: 8s
  kill:
    actionId: cp:node-kill
    targets: {nodes: leader}
    parameters: {restartAfter: 20s}
    at: 18s
recoverWithin: 30s
