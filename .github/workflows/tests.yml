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
    name: Demo and quick tier, Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.14"]
    env:
      RAFTMFT_CI: "1"
      RAFTMFT_PYTHON: python${{ matrix.python }}  # the scripts would otherwise prefer the system's Python
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: .ci/unchanged ./scripts/demo
      - run: .ci/unchanged ./scripts/test

  check:
    name: Style, types and manual
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    env:
      RAFTMFT_PYTHON: python3.11
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: ./scripts/check
      - run: ./scripts/docs build
