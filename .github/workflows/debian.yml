# Runs one of our commands as root on Debian 12, the oldest system that releases support. The other workflows call it.
name: Run on Debian
on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
permissions:
  contents: read
jobs:
  run:
    runs-on: ${{ vars.RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 360
    container:
      # Its rustup installs the version of rust-toolchain.toml.
      image: rust:bookworm
      # The fault scenarios need namespaces and loop devices.
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v6
        with:
          # Upgrade tests build older releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --system --add safe.directory '*'
      - uses: actions/cache@v5
        with:
          key: ${{ runner.arch }}-${{ hashFiles('Cargo.lock') }}
          restore-keys: ${{ runner.arch }}-
          path: /usr/local/cargo/registry
      - name: ${{ inputs.command }}
        run: sh -ec "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: target/artifacts
          if-no-files-found: ignore
