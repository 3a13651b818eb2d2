"""From the paths and patterns that a user names to videos with their frames, masks and maps.

Read `search.py` first: `discover_videos` is the entry point for all commands, and `found.py` has
the types of its results. Discovery has four steps:

1. `local_videos`, `video_patterns` and `video_lists` find and name the videos.
2. `mask_source` and `map_folders` list the files of a source, and `folder_forms` gives them to
   their videos by one pattern of folders. `default_sources` says which sources need no option.
3. `settling` gives each source one pattern of file names, from `pairing`, and one encoding.
   Like step 2, it takes the record of the dataset or store, if there is one. A user's own pattern
   replaces both steps.
4. `matching` assigns the files to frames by that pattern. That needs the length of a video file, so
   commands call it once they have decoded the video.

A new naming convention gets no new rule here. Users describe it with a pattern, and `advice` makes
that pattern from their files.
"""
