"""The file formats that `vsodpipe flow` writes.

Read `writers` first.
"""
