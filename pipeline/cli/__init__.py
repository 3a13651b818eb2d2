"""The command line, one file for each group of commands.

Read `app` first.
"""
