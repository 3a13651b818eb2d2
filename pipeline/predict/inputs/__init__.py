"""Step 1, inputs: the frames of a video, without bars and repeated frames.

Read `video_source` first.
"""
