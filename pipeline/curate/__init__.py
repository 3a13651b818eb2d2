"""The jobs of the commands that add, select, join and export datasets.

Read `job.py` first: it runs `vsodpipe manifest`, with `check` and `hold_out` for two of its
options. `import_job` and `read_back` run `vsodpipe import`, and `export` runs `vsodpipe export`.
"""
