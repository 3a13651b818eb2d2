"""The commands `report` and `trace`, which show results and where they come from.

Start with `job.py`, which collects the sections of the HTML report from `scores.py`, `strips.py`,
`statistics.py`, `runs.py` and `reproduce.py`; `page.py` renders the page.
`trace.py` follows one result back to its inputs, and `status.py` lists what is outdated in a whole
project; both use `training_data.py`.
"""
