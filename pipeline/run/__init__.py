"""All steps in one command: from a download to a table that compares networks.

Read `job` first. `demo` runs it on synthetic clips. `update` is a shorter chain, which brings
existing data up to date.
"""
