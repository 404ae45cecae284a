name: leader-kill
description: The leader is killed. Another node has to lead within seconds, no call that was answered may be lost, and no task or request through a balancer may notice.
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
