"""Which datasets exist, where they are, and which of their files is which frame.

Read `file_model.py` first, then `catalogue.py`, which finds the datasets of the data root (with
`scanning` and `video_layouts`), and `card.py`, which describes published datasets. `discovery`
finds videos and masks in a user's folders, `lists` reads txt lists, and `importing` adds datasets
to the data root. They build on `naming` (file names), `pairing` (which file is of which frame) and
`masks` (mask encodings). `pixels` checks the result, and `hints` proposes the next command.
"""
