"""`predict` takes the flow images that `flow` has written beside a video."""

import numpy as np

from helpers import write_video
from vsodpipe import commands, flows
from vsodpipe.datasets import catalogue
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.io.images import read_image
from vsodpipe.predict.flow.live import LiveFlow, VideoFlowStream
from vsodpipe.predict.inputs.video_source import open_video
from vsodpipe.runtime.progress import Reporter


def test_a_resumed_video_reads_the_flow_of_its_own_frames(tmp_path):
    write_video(tmp_path / "lab/cat", 1, 5)
    commands.flow("lab", engine="dis", data=tmp_path, quiet=True)
    (video,) = catalogue.find("lab", tmp_path).videos
    stream = VideoFlowStream(
        open_video(video), LiveFlow(flows.create("dis"), FlowOptions()), Reporter(quiet=True)
    )
    frames = video.frames[2:]
    streamed = stream.stream((read_image(frame.img) for frame in frames), start=2)
    for frame, inputs in zip(frames, streamed, strict=True):
        assert np.array_equal(inputs["flow"], read_image(video.flow_folder / f"{frame.name}.jpg"))
