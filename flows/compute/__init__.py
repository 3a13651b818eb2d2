"""Computing the flow of one video.

Read `video_plan` first, then `compute_video`.
"""
