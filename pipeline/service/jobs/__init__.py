"""Commands as jobs: requests, the queue, and the processes that run them.

Read `runner` first.
"""
