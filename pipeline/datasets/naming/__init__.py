"""What the names of files and folders say about videos and frames.

Read `frame_names` first.
"""
