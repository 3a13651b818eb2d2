"""Videos as the source of a store: they are decoded, and their flow is computed.

Read `decoded_source` first.
"""
