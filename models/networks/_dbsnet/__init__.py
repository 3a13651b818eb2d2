"""What DBSNet needs to train on a CPU: the option `encoder = "dinov2"` and its augmentation.

encoders      a frozen DINOv2 for appearance, a small convolutional encoder for motion
motion_cues   flow images to the motion that the camera does not explain
augment       crops and pasted distractors, applied to images, flow and cached features alike
"""
