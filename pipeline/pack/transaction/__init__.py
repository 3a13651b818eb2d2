"""Updating a store so that an interruption or a second job cannot damage it.

Read `commit` first.
"""
