"""Step 2, flow: the optical flow that a network needs.

Read `settings` first.
"""
