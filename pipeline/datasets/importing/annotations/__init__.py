"""Converting the exports of labelling tools to mask images.

Read `annotation_masks` first.
"""
