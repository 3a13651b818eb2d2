"""The jobs of the commands that add, select, join and export datasets.

Read `job.py` first: it runs `vsodpipe manifest`, with `options`, `inputs`, `mixture`, `hold_out`,
`review` and `check`. `import_job` and `read_back` run `vsodpipe import`, and `export` runs
`vsodpipe export`.
"""
