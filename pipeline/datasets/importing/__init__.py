"""Import datasets: check their files, and link or convert them into the data root.

Read `data_folder.py` first, which writes the folder of a dataset. `official` imports the download
of a benchmark, and `user_videos` the videos of `--own`, in these steps:

    kept_settings    the commands to carry out, from those that `import_record` remembers
    findings         their videos, masks and maps
    dataset_plan     how these differ from the `dataset_record`, by `updates.plan`
    own_update       names, removals and attributes, and the stop for `--confirm`
    swapped_masks    that stop for masks that fit the frames of another video
    own_writer       the files

`returning` names what an update brings back. `outgoing`, `label_folders` and `leftovers` keep the
frames, labels and files that it drops. `older_records` reads the datasets of earlier releases.
"""
