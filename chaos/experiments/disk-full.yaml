name: disk-full
description: Fills the leader's disk, then makes a follower's fsyncs fail. A node that cannot store data durably must exit, and must recover once its disk works again.
steadyState:
  - probe: api
    tolerate: 15s
  - probe: members
  - probe: services
actions:
  full:
    actionId: cp:disk-full
    targets: {nodes: leader}
    at: 3s
    duration: 8s
  errors:
    actionId: cp:disk-errors
    targets: {nodes: COUNT(1) of followers}
    startAfter: full
    at: 8s
    duration: 5s
recoverWithin: 45s
