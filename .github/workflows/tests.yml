name: tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # weekly, for new releases of the libraries
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: tests-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  linux:
    name: ${{ matrix.part }}, Python ${{ matrix.python }}
    runs-on: ubuntu-latest
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include:
          - { part: default, python: "3.11" }
          - { part: default, python: "3.12" }
          - { part: default, python: "3.13" }
          - { part: default, python: "3.14" }
          - { part: checkout, python: "3.11" }
          - { part: slow, python: "3.11" }
          - { part: slurm, python: "3.11" }
          - { part: cuda, python: "3.11" }
          - { part: newest, python: "3.14" }
          - { part: oldest, python: "3.11" }
    env:
      # The runner has no GPU, and the CUDA builds of torch take gigabytes.
      PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu
      UV_TORCH_BACKEND: cpu
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: constraints.txt
      - run: .ci/run ${{ matrix.part }}
        if: matrix.part != 'slurm' && matrix.part != 'cuda'
      - run: env -u PIP_EXTRA_INDEX_URL .ci/run cuda # which needs the CUDA build
        if: matrix.part == 'cuda'
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run slurm
        if: matrix.part == 'slurm'

  main-job:
    name: main job, ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: python -m pip install ".[test]"
      - run: python -m pytest -m main_job tests/environments
