"""Which file belongs to which frame, by the names alone. All commands pair files through this.

Read `matcher.py` first. It applies a pattern of file names, such as `mask_{frame+1}`, to one video.
`forms` lists the patterns that some names may follow, and `inference` chooses one of them for all
videos of a source. Nothing here opens a file.

`import` and `pack` record that pattern, through `discovery.settling`. `frame_pairing` serves the
files that are read without a record: dataset folders, published layouts and saliency maps.
"""
