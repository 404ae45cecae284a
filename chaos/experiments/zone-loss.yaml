name: zone-loss
description: Partitions all nodes and agents of one zone until their tasks are considered lost. Services must return to their desired count in the other zones.
cluster: {nodes: 5, agents: 9, lostAfterS: 8}
steadyState:
  - probe: api
    tolerate: 15s
  - probe: members
  - probe: services
actions:
  loss:
    actionId: cp:partition
    targets: {zone: one zone}
    at: 4s
    duration: 25s
recoverWithin: 60s
