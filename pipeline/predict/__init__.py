"""Saliency maps from a network, for a manifest or for any video.

The data passes four packages, in this order:

1. `inputs` decodes a `VideoSource` into `Frame`s. Networks that take flow get only the scene:
   letterbox bars are cropped, and repeated frames are dropped.
2. `flow` computes the optical flow that each network was trained with, while the video is read.
3. `inference` runs the networks. `video_pass` leads a video through steps 1 to 3, and yields each
   frame as a `PredictedFrame`. It leaves the pairing of frames with flow to `frame_pass`, and the
   batches and the network's device to `FramePredictor`.
4. `outputs` renders overlays, cut-outs and boxes. `crf` optionally refines the saliency maps.

There are three ways in:

    vsodpipe.Predictor   `predictor`: yields the saliency maps of one video
    vsodpipe predict     `job.run`, then `video_maps`: writes saliency maps and outputs of any video
    vsodpipe test        `job.test`, then `manifest_maps`: writes the saliency maps of a manifest

A manifest has frames and flow images on disk, so these go straight to `FramePredictor`.
`default`, `networks` and `download` choose, load and download the networks.

Read `job` first.
"""
