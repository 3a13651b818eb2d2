"""Caching the features of a frozen encoder as an array of a store, so that training skips it.

Read `add_features` first. `adoption` reuses features when the videos or masks of a store change.
"""
