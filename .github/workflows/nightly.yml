# Runs .ci/nightly on hosted machines, each long run in a job of its own.
name: nightly
on:
  schedule: [{cron: "17 2 * * *"}]
  workflow_dispatch:
permissions: {contents: read}
jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      runs: ${{ steps.list.outputs.runs }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "runs=$(.ci/nightly --list | jq -Rnc '[inputs | split(" ")[0]]')" >>"$GITHUB_OUTPUT"
  run:
    needs: list
    runs-on: ubuntu-24.04
    # .ci/nightly has a shorter limit for each run.
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        run: ${{ fromJSON(needs.list.outputs.runs) }}
    steps:
      - uses: actions/checkout@v4
        # The upgrade builds released versions from the history.
        with: {fetch-depth: 0}
      - if: matrix.run == 'portability'
        run: rustup target add aarch64-unknown-linux-gnu aarch64-apple-darwin
      - if: matrix.run == 'kubernetes' || matrix.run == 'acme'
        run: conda install --yes --override-channels --channel conda-forge micromamba && echo "$CONDA/bin" >>"$GITHUB_PATH"
      - run: |
          git config --global --add safe.directory "$PWD"
          sudo env "PATH=$PATH" "HOME=$HOME" .ci/run --install-only
          sudo env "PATH=$PATH:$PWD/target/tools/bin" "HOME=$HOME" .ci/nightly ${{ matrix.run }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: nightly-${{ matrix.run }}
          path: target/nightly/*.log
  # The job `run` builds the packages for x86-64.
  release-arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: |
          git config --global --add safe.directory "$PWD"
          sudo apt-get update -qq && sudo apt-get install -qq -y debootstrap
          sudo env "PATH=$PATH" "HOME=$HOME" .ci/nightly release
