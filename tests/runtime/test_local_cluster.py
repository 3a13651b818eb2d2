"""The workers of a local cluster: where they listen, and how they allocate memory."""

import platform
import re

import psutil
import pytest

from vsodpipe.runtime import cluster


def listening(process):
    connections = process.net_connections("tcp")
    return {each.laddr for each in connections if each.status == psutil.CONN_LISTEN}


@pytest.mark.slow
def test_warnings_of_workers_reach_the_client(caplog):
    list(cluster.map_unordered(cluster.warn_client, ["less memory"], "local:1"))
    assert re.search(r"worker tcp://127.0.0.1:\d+: less memory", caplog.text)


@pytest.mark.slow
def test_a_local_cluster_listens_on_loopback_only():
    earlier = listening(psutil.Process())
    with cluster._connect_client("local:1", lambda _: None) as client:
        (worker,) = client.run(lambda: psutil.Process().pid).values()
        addresses = listening(psutil.Process()) - earlier | listening(psutil.Process(worker))
    assert len(addresses) >= 3
    assert {address.ip for address in addresses} == {"127.0.0.1"}


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has these settings")
def test_workers_reuse_freed_memory():
    def measure_returned_bytes(size):
        block = b"x" * size
        resident = psutil.Process().memory_info().rss
        del block
        return resident - psutil.Process().memory_info().rss

    size = 16 * 2**20
    (returned,) = cluster.map_unordered(measure_returned_bytes, [size], "local:1")
    assert returned < size / 2
