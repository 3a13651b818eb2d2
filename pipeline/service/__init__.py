"""`vsodpipe serve`: commands over HTTP, a web page, and data as URLs (extra `serve`).

    jobs/      the queue, typed requests, and the child processes that run commands
    data/      the data root, manifests and runs as URLs; uploads and the watched folder
    page/      the web page
    server/    the process, its settings, access control and metrics
    client     the other end: `--server`, for which `local_inputs` sends the `used_files`

The server process does not import torch; each job has its own process.

Read `command` first.
"""
