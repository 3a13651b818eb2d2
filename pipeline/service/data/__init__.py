"""Data as URLs, uploads, and the watched folder.

Read `inventory` first.
"""
