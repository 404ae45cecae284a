name: power-cut-all
description: Cuts the power of all nodes at once, losing their unflushed writes. Every acknowledged write must still exist when power returns.
allowQuorumLoss: true
steadyState:
  - probe: api
  - probe: members
  - probe: services
actions:
  cut:
    actionId: cp:power-cut
    targets: {nodes: nodes}
    at: 5s
    duration: 3s
    repeat: 2
    every: 25s
recoverWithin: 60s
