"""Assembling samples into batches, in threads or worker processes.

Read `batch` first.
"""
