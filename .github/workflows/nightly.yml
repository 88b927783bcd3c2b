name: Long suites
on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:
permissions:
  contents: read
jobs:
  suite:
    strategy:
      fail-fast: false
      matrix:
        command:
          - make full
          - make chaos
          - make failures
          - make billing
          - make upgrade MINUTES=10
          - make soak
          - make mutants
          - .ci/setup lint && . .ci/env && cargo deny --config .deny.toml fetch db && .ci/advisories check
    uses: ./.github/workflows/debian.yml
    with:
      command: ${{ matrix.command }}
