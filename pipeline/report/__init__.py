"""The report: one self-contained HTML page about runs and saliency maps."""
