name: upgrade-under-fire
description: Upgrades the nodes one at a time to --next-binary while killing agents and dropping packets. Clients must be unaffected.
steadyState:
  - probe: api
    tolerate: 10s
  - probe: members
  - probe: services
actions:
  upgrade:
    actionId: cp:node-upgrade
    targets: {nodes: each}
    at: 3s
    repeat: 5
    every: 10s
  agents:
    actionId: agent:kill
    targets: {agents: each}
    parameters: {restartAfter: 2s}
    at: 6s
    repeat: 4
    every: 11s
  loss:
    actionId: agent:link
    targets: {agents: PERCENT(25)}
    parameters: {latency: 30ms, jitter: 10ms, lossPercent: 5}
    at: 5s
    duration: 40s
recoverWithin: 60s
