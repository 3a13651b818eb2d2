"""Describing, verifying and cleaning up existing stores.

Read `inspect` first.
"""
