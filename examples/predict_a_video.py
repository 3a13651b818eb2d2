"""Inference with a trained network: the saliency maps of a video, as arrays and as images."""

import vsodpipe as vp

video = "demo/video.mp4"
maps = vp.Predictor("demo/run")(video)
for number, (frame, saliency) in enumerate(zip(vp.read_frames(video), maps, strict=True)):
    # saliency: float32 (H, W) in 0..1, at the size of the video
    vp.draw(frame, object=saliency).save(f"object{number:04}.png")
    print(f"{(saliency > 0.5).mean():.1%} of the frame is salient")
