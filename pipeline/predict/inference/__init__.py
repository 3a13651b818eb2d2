"""Step 3, inference: from frames and flow to saliency maps."""
