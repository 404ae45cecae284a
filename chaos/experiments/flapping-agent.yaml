name: flapping-agent
description: Disconnects two agents every few seconds, and kills one agent in between. Their tasks must keep running, and no task may start twice.
steadyState:
  - probe: api
    tolerate: 5s
  - probe: members
  - probe: services
actions:
  flap:
    actionId: agent:partition
    targets: {agents: "a1, a2"}
    at: 3s
    duration: 1500ms..3s
    repeat: 8
    every: 4s..6s
  kill:
    actionId: agent:kill
    targets: {agents: a3}
    at: 15s
    parameters: {restartAfter: 4s}
recoverWithin: 45s
