name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "23 3 * * 0"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # A tag and the weekly run get one job per shard. Any other change gets one plain run.
  # The weekly run also tries new seeds, and checks that the tests find the seeded bugs.
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      commands: ${{ steps.list.outputs.commands || '[".ci/run"]' }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        if: github.ref_type == 'tag' || github.event_name == 'schedule'
        shell: bash
        run: |
          .ci/run --list | sed 's|^|.ci/run --full |' >commands
          if [ "$GITHUB_EVENT_NAME" = schedule ]; then
            printf '%s\n' .ci/new-seeds 'jepsen/matrix --jobs 3 --rings '{tests,runs} >>commands
          fi
          echo "commands=$(jq -Rnc '[inputs]' commands)" >>"$GITHUB_OUTPUT"

  ci:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        command: ${{ fromJSON(needs.plan.outputs.commands) }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ startsWith(matrix.command, '.ci/run') && 90 || 180 }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The last release is built from its commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/tenure/librocksdb-sys-*
            ~/.cache/tenure/target/older/built
            ~/.cache/tenure/target/releases
            ~/.cargo/registry/cache
            ~/.m2/repository
          key: ${{ runner.os }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', 'tests/releases/**') }}
          restore-keys: ${{ runner.os }}-
      - run: rustup toolchain install
      # Several tests need user namespaces or root, and a skipped test fails the run.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      # In a user namespace, root has no rights to another user's files.
      - run: sudo chown -R root . && chmod o+rx ~ && mkdir -p ~/.cache/tenure && sudo chown -R root ~/.cache/tenure
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash -c "$JOB"
        env:
          JOB: ${{ matrix.command }}
      # The cache is saved without root.
      - if: always()
        run: sudo chown -R "$USER" . ~/.cache/tenure ~/.cargo
      # A seed does not fix the timing of real processes, so their histories are the evidence.
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: jepsen-${{ strategy.job-index }}
          path: |
            jepsen/store/**/*.json*
            jepsen/store/**/*.html
            jepsen/store/**/node-*.log
            jepsen/store/**/nemesis.log
          if-no-files-found: ignore
          overwrite: true

  advisories:
    if: github.ref_type == 'tag'
    uses: ./.github/workflows/advisories.yml

  build:
    if: github.ref_type == 'tag'
    needs: [ci, advisories]
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, flags: "" }
          - { runner: ubuntu-24.04-arm, flags: --server-only }
    runs-on: ${{ matrix.runner }}
    # The binary needs a C library as new as that of its build, and must still run on Debian 12.
    container: rust:1-bookworm
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: git config --global --add safe.directory "$PWD"
      - run: scripts/release --tag "$GITHUB_REF_NAME" --out target/artifacts ${{ matrix.flags }}
      # Only hands the files to the next jobs.
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/artifacts
          if-no-files-found: error
          overwrite: true
          retention-days: 3

  check:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: target/builds
      - run: scripts/package/merge target/artifacts target/builds/*
      - run: scripts/package/check-server target/artifacts

  # Only this job and the next may write. They compile nothing, and run none of the packages.
  release:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: target/builds
      - run: scripts/package/merge target/artifacts target/builds/*
      - run: scripts/package/attach "$GITHUB_REF_NAME" target/artifacts
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

  registry:
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: target/builds
      - run: scripts/package/merge target/artifacts target/builds/*
      # Rootless buildah needs user namespaces.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: scripts/package/push "ghcr.io/$GITHUB_REPOSITORY" target/artifacts
        env:
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}
