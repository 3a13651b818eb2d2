"""Step 4, outputs: overlays, boxes and other exports.

Read `exports` first.
"""
