"""How work runs: progress, clusters, devices, threads, signals and locks.

Read `progress` first. `environment` lists the variables that users can set, and `doctor` reports
what a machine has.
"""
