name: thundering-herd
description: Disconnects all agents, kills the leader, then reconnects all agents at once. The new leader must stay up, and no task may be lost.
cluster: {nodes: 5, agents: 24, lostAfterS: 30}
steadyState:
  - probe: api
    tolerate: 12s
  - probe: members
  - probe: services
actions:
  cut:
    actionId: agent:partition
    targets: {agents: agents}
    at: 4s
    duration: 12s
  kill:
    actionId: cp:node-kill
    targets: {nodes: leader}
    at: 14s
    parameters: {restartAfter: 5s}
recoverWithin: 60s
