# Runs .ci/run on a hosted machine. The script works on every machine with Rust and a C compiler.
name: ci
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      # .ci/run skips a step if its program is not installed.
      - run: cargo install --locked cargo-deny
      # Not in .ci/run: it needs GitHub, and can fail without a change of ours.
      - run: cargo deny check advisories
      - run: sudo env "PATH=$PATH" "HOME=$HOME" .ci/run
  # This job and the next have not run yet.
  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      # Not .ci/run: some of the programs that it installs are built for x86-64 only. Their tests are skipped.
      - run: sudo env "PATH=$PATH" "HOME=$HOME" cargo test --locked --workspace
  # The other tests use /proc, namespaces and further loopback addresses. .ci/portability runs them on Linux.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: cargo clippy --locked --workspace -- -D warnings
      - run: cargo run --locked -- dev --tour
      - run: cargo test --locked --lib -p certus-pki -p certus-os -p certus-tls
      - name: trust a root in the keychain
        run: |
          target/debug/certus ca init --preset mesh --permit .internal -o "$RUNNER_TEMP/ca"
          sudo target/debug/certus trust install "$RUNNER_TEMP/ca/ca.crt" --store system
