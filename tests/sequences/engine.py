"""A flow engine that reads the bar codes of two frames, and returns their exact flow."""

from sequences import footage


def flow(frame, following):
    video, time = footage.read_bar_code(frame)
    other, target = footage.read_bar_code(following)
    assert other == video, "the frames are of different videos"
    return footage.render_flow(video, time, target)
