"""Detecting how mask files are encoded, and decoding them.

Read `mask_decoding` first.
"""
