"""All steps in one command: from a download to a table that compares networks.

Read `job` first. `demo` runs it on synthetic clips.
"""
