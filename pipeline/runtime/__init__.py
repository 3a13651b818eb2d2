"""How work runs: progress, clusters, devices, threads, signals and locks.

Read `progress` first.
"""
