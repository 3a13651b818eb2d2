"""Caching the features of a frozen encoder as an array of a store, so that training skips it.

Read `add_features` first. `outgrown_features` keeps features when the videos of a store change.
"""
