"""Detecting how mask files are encoded, and decoding them.

Read `mask_decoding` first. `source_encoding` finds the one encoding of a source of masks.
"""
