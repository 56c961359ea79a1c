# Each suite of .ci/run runs on a machine of its own. Each night, the random tests also try new seeds.
name: Checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        shell: bash
        run: |
          suites=$(.ci/run all --list | jq --raw-input --compact-output 'split(" ")')
          echo "suites=$suites" >>"$GITHUB_OUTPUT"

  suite:
    name: ${{ matrix.suite }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    steps:
      - uses: actions/checkout@v5
        with:
          # Upgrade tests build the previous release from the history.
          fetch-depth: 0
      # Some tests mount small disks and create network namespaces, which needs root.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run "$SUITE"
        env:
          SUITE: ${{ matrix.suite }}

  new-seeds:
    name: ${{ matrix.command }}
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      # Each command draws its seeds itself, and prints the seed of a failure. The suite guide installs the newest packages.
      matrix:
        command:
          - npm run simulate -- --seeds 1000
          - .ci/run guide
          - npm run simulate -- --copies --seeds 200
          - npm run simulate -- --stores --seeds 200
          - npm run simulate -- --sites --seeds 200
          - npm run simulate -- --steady --seeds 1000
          - npm run simulate -- --planned --seeds 1000
          - npm run simulate -- --model --seeds 10000
          - npm run fuzz -- --minutes 30
          - PROPERTY_SEED=random npm run test:full -- --project unit --project cluster
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: ${{ matrix.command }}
