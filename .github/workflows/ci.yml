# Runs the same commands as .ci/run. This workflow has passed actionlint, but has never run on GitHub.
name: CI

"on":
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: without nodes, command: tests/run}
          - {name: scenarios on nodes, command: tests/run --scenarios}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests unpack earlier releases from the history
          persist-credentials: false
      - name: Install micromamba, from which the lab gets Salt's Python and an S3 server
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Let other accounts read the checkout, because the tests run programs under them
        run: chmod o+x "$HOME"
      - run: sudo env "PATH=$PATH" ${{ matrix.command }}
      - if: failure()
        run: sudo chmod -R a+rX artifacts || true
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.name }}
          path: artifacts/
          retention-days: 7
