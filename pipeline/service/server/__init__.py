"""The server process: settings, access control, metrics and log.

Read `app` first.
"""
