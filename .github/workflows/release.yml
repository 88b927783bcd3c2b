name: Release
on:
  push:
    tags: ['v*']
permissions:
  contents: read
jobs:
  check:
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/version tag "$GITHUB_REF_NAME" && .ci/run
  build:
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/release "$GITHUB_REF_NAME"
  draft:
    needs: [check, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: release
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See the [changelog]($CHANGELOG)." ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          CHANGELOG: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/docs/changelog.md
