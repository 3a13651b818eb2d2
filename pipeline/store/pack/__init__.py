"""Packing a dataset into a chunked store."""
