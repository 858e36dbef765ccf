# Runs the linters and the README's test command. The slow tests are left to .ci/run.
name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make lint

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      # A shallow clone is enough, because only slow tests take earlier releases from the history.
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      # This installs RabbitMQ with the runner's passwordless sudo. The tests do not run as root.
      - run: make test
