"""What a flow folder records about its settings, progress and files.

Read `record` first.
"""
