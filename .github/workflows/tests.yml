# The steps only call the scripts, so that each failure can be reproduced in a checkout.
# The whole suite (.ci/run) is not run here, because it needs root on Debian.
name: Tests

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  quick:
    name: Demo and quick tier
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    env:
      RAFTMFT_CI: "1"
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: .ci/unchanged ./scripts/demo
      - run: .ci/unchanged ./scripts/test

  check:
    name: Style, types and manual
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: ./scripts/check
      - run: ./scripts/docs build
