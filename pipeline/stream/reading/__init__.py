"""Reading the frames of samples from image files and stores.

Read `readers` first.
"""
