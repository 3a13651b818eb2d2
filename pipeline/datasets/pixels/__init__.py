"""Checking frame order and mask pairing against the pixels.

Read `pixel_check` first.
"""
