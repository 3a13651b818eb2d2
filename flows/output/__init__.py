"""The file formats that `vsodpipe flow` writes.

Read `formats` first, then `writers`.
"""
