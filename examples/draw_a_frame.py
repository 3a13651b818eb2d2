"""A frame with its flow and masks as one image; notebooks display it."""

import vsodpipe as vp

data = vp.VideoDataset("demo/manifests/demo.json", "test")
saliency = next(vp.Predictor("demo/run")("demo/datasets/DEMO_test/fish/RGB"))
vp.draw(data[0], predicted=saliency).save("frame.png")
