name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        job: [full, advisories]
    uses: ./.github/workflows/gate.yml
    with:
      job: ${{ matrix.job }}
