"""Step 3, inference: from frames and flow to saliency maps.

Read `video_pass` first.
"""
