"""Choosing the samples of each step, without reading a pixel.

Read `epoch_sampler` first.
"""
