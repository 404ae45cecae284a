name: minority-partition
description: Partitions two of five nodes, including the leader, from the rest. The other three must keep serving, and the minority must not acknowledge any write.
steadyState:
  - probe: api
    tolerate: 12s
  - probe: members
  - probe: services
actions:
  cut-leader:
    actionId: cp:partition
    targets: {nodes: leader}
    at: 4s
    duration: 12s
  cut-follower:
    actionId: cp:partition
    targets: {nodes: COUNT(1) of followers}
    at: 5s
    duration: 10s
recoverWithin: 45s
