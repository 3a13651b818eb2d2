"""One optimisation step, and the state that it updates.

Read `step` first.
"""
