# Runs what CI has no time for. This workflow has passed actionlint, but has never run on GitHub.
name: Nightly

"on":
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: nightly # each run continues from the results of the one before

jobs:
  long:
    name: long tests in turn
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      RESULTS: /var/cache/kubernetes-controller-lab/results.jsonl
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
      - name: Fetch the results of earlier nights
        uses: actions/cache/restore@v4
        with:
          path: ${{ runner.temp }}/results.jsonl
          key: results-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: results-
      - name: Put the results into the lab's cache
        run: |
          touch "$RUNNER_TEMP/results.jsonl"
          sudo install -D -m 644 "$RUNNER_TEMP/results.jsonl" "$RESULTS"
      - run: sudo env "PATH=$PATH" tests/run --long --minutes 40
        timeout-minutes: 170 # the builds come before the budget, and a file that has begun finishes
      - id: results
        if: always()
        run: cp "$RESULTS" "$RUNNER_TEMP/results.jsonl"
      - name: Keep the results, also after a failure
        if: always() && steps.results.outcome == 'success'
        uses: actions/cache/save@v4
        with:
          path: ${{ runner.temp }}/results.jsonl
          key: results-${{ github.run_id }}-${{ github.run_attempt }}
      - if: failure()
        run: sudo chmod -R a+rX artifacts || true
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: long tests
          path: artifacts/
          retention-days: 7

  operations:
    name: stateful test with a new seed
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Search for 40 minutes
        # The ID of a run is new each night, and a repetition of the run keeps it.
        run: sudo env "PATH=$PATH" tests/soak/operations --minutes 40 "$GITHUB_RUN_ID"
