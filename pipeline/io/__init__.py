"""Reading and writing files: images, videos, archives, checkpoints, remote files.

Read `files` first. `images/`, `video/` and `remote/` each serve one kind of file, and `derived`
builds the result folders of all commands.
"""
