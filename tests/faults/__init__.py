"""Fault tests: commands are killed, starved and disturbed, then run again.

    python -m tests.faults [--command flow] [--kills 50] [--seed 0] [--power]

`helpers.zygote` forks processes that run one command each, in milliseconds. `world` has their tiny
data and the table of commands. `kills` kills them and compares the results of a second run.
`power` does the same with the power failures that `disk_trace` simulates.
"""
