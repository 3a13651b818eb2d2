"""A local cluster cannot be reached from other machines."""

import psutil

from vsodpipe.runtime import cluster


def listening(process):
    connections = process.net_connections("tcp")
    return {each.laddr for each in connections if each.status == psutil.CONN_LISTEN}


def test_a_local_cluster_listens_on_loopback_only():
    earlier = listening(psutil.Process())
    with cluster._connect_client("local:1", lambda _: None) as client:
        (worker,) = client.run(lambda: psutil.Process().pid).values()
        addresses = listening(psutil.Process()) - earlier | listening(psutil.Process(worker))
    assert len(addresses) >= 3
    assert {address.ip for address in addresses} == {"127.0.0.1"}
