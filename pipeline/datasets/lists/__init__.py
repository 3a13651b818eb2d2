"""Read lists: txt or CSV files with the paths of one frame in each row, such as `img gt flow`.

Read `videos.py` first, whose `read_list` groups the rows into videos. `rows` parses the file, with
`columns` to tell what each column holds and `paths` to find the files on this disk.
"""
