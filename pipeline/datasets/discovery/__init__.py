"""From the paths and patterns that a user names to videos with their frames, masks and maps.

Read `search.py` first: `discover_videos` is the entry point for all commands, and `found.py` has
the types of its results. Discovery has four steps:

1. `local_videos`, `video_patterns` and `video_lists` find and name the videos.
2. `mask_finder`, `mask_patterns` and `map_folders` find the files that belong to each video.
3. `infer` settles one pattern of file names and one encoding for each source of masks or maps, or
   takes them from the record of the dataset or store.
4. `matching` assigns the files to frames by that pattern. That needs the length of a video file, so
   commands call it once they have decoded the video.

A new naming convention gets no new rule here. Users describe it with a pattern, and `advice` makes
that pattern from their files.
"""
