"""Import datasets: check their files, and link or convert them into the data root.

Read `data_folder.py` first, which writes the folder of a dataset. `official` imports the download
of a benchmark, and `user_videos` the videos of `--own`. `import_record` remembers the commands.
`source_record`, `update` and `repair` keep an imported dataset in step with its sources.
`renaming` follows sources that have moved, and `returning` names what an update brings back.
`outgoing`, `label_folders` and `leftovers` keep the frames, labels and files that an update drops.
"""
