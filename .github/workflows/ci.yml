name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-latest
    # This release has the oldest supported Python and PostgreSQL. The checks install its packages as root.
    container:
      image: debian:bookworm
      # An init, because the tests start and kill processes.
      options: --init --shm-size=1g
    timeout-minutes: 90
    steps:
      - name: Install git, make and Python
        run: apt-get update -qq && apt-get install -qq -y --no-install-recommends ca-certificates git make python3-venv
      - uses: actions/checkout@v4
        with:
          # The tests take earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Run the checks
        run: |
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
          git config --system --add safe.directory "$GITHUB_WORKSPACE/.git"
          .ci/run
