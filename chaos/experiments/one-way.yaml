name: one-way
description: Drops the leader's outgoing packets, then the next leader's incoming packets. Both times, the other nodes must elect a new leader.
steadyState:
  - probe: api
    tolerate: 15s
  - probe: members
  - probe: services
actions:
  not-heard:
    actionId: cp:partition
    targets: {nodes: leader}
    parameters: {direction: out}
    at: 4s
    duration: 10s
  deaf:
    actionId: cp:partition
    targets: {nodes: leader}
    parameters: {direction: in}
    startAfter: not-heard
    at: 8s
    duration: 10s
recoverWithin: 45s
