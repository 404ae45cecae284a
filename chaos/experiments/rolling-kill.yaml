name: rolling-kill
description: Kills every node once, in random order. Each node must recover before the next is killed.
steadyState:
  - probe: api
    tolerate: 10s
  - probe: members
  - probe: services
actions:
  kill:
    actionId: cp:node-kill
    targets: {nodes: each}
    parameters: {restartAfter: 1s..4s}
    at: 3s
    repeat: 5
    every: 10s
recoverWithin: 30s
