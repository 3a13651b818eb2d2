"""The shell commands that messages propose to the user.

Read `next_step` first.
"""
