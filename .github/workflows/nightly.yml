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
          - make test-cluster
          - make test-regions
          - make test-outages
          - make test-simulation
          - make test-faults
          - make test-backups
          - make test-billing
          - make test-releases
          - make test-clients
          - make test-sharing
          - make test-hosted
          - make test-tools
          - make test-apps
          - make test-health
          - make test-deploy
          - make measure
          - make failures
          - make upgrade MINUTES=10
          - make soak
          - make mutants
          - .ci/setup lint && . .ci/env && cargo deny --config .deny.toml fetch db && .ci/advisories check
    uses: ./.github/workflows/debian.yml
    with:
      command: ${{ matrix.command }}
