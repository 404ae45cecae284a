name: clock-jump
description: >-
  Sets the leader's wall clock forward, then sets a follower's clock back by an hour. Leases, elections and agent timeouts must be unaffected.
  Cluster time never goes back, so after a forward jump it advances at half speed, which also slows deployments.
steadyState:
  - probe: api
    tolerate: 10s
  - probe: members
  - probe: services
actions:
  ahead:
    actionId: cp:clock
    targets: {nodes: leader}
    parameters: {offset: 15s}
    at: 3s
    duration: 10s
  behind:
    actionId: cp:clock
    targets: {nodes: COUNT(1) of followers}
    parameters: {offset: -1h}
    startAfter: ahead
    at: 3s
    duration: 10s
recoverWithin: 45s
