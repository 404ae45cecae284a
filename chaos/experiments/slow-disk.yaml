name: slow-disk
description: Limits disk writes to about 0.1 MiB/s, first on a follower and then on the leader. One slow disk must not hold up a majority with fast disks.
steadyState:
  - probe: api
    tolerate: 15s
  - probe: members
  - probe: services
actions:
  follower:
    actionId: cp:disk-slow
    targets: {nodes: COUNT(1) of followers}
    parameters: {kibPerSecond: 100}
    at: 3s
    duration: 12s
  leader:
    actionId: cp:disk-slow
    targets: {nodes: leader}
    parameters: {kibPerSecond: 100}
    startAfter: follower
    at: 6s
    duration: 12s
recoverWithin: 45s
