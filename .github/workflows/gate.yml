name: Gate
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      job:
        description: The argument of .ci/hosted
        type: string
        default: gate
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - if: inputs.job == 'full'
        uses: actions/setup-node@v5
        with:
          node-version: 26
      - if: inputs.job == 'full'
        uses: mamba-org/setup-micromamba@v2
      - run: .ci/hosted "$JOB"
        env:
          JOB: ${{ inputs.job || 'gate' }}
