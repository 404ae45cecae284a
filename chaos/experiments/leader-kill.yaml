name: leader-kill
description: Kills the leader. Another node must take over within seconds, no acknowledged write may be lost, and tasks and load-balanced requests must be unaffected.
steadyState:
  - probe: api
    tolerate: 10s
  - probe: members
  - probe: services
  - probe: balancer
    tolerate: 1ms
actions:
  kill:
    actionId: cp:node-kill
    targets: {nodes: leader}
    parameters: {restartAfter: 5s}
    at: 5s
    repeat: 2
    every: 15s
recoverWithin: 30s
