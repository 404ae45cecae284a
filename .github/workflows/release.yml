name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  test:
    strategy:
      matrix:
        job: [gate, advisories]
    uses: ./.github/workflows/gate.yml
    with:
      job: ${{ matrix.job }}
  release:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/hosted packages
      - run: .ci/hosted draft-release
        env:
          GH_TOKEN: ${{ github.token }}
