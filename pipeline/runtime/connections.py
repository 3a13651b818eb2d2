"""`urlopen` for hosts of which some addresses are silent, as with a broken route for IPv6."""

import socket
from http.client import HTTPConnection, HTTPResponse
from itertools import zip_longest
from typing import Any
from urllib import request

ADDRESS_SHARE = 0.25
"""Share of the timeout after which the next address of a host is tried."""


def urlopen(url: str, timeout: float) -> HTTPResponse:
    """Return the answer to a request, like the function of urllib."""
    answer: HTTPResponse = request.build_opener(_Http, _Https).open(url, timeout=timeout)
    return answer


def _connect(host: tuple[str, int], timeout: float, _source: object = None) -> socket.socket:
    """Return a connection to the first address that answers, trying IPv6 and IPv4 in turn."""
    families: dict[int, list[tuple[int, Any]]] = {}
    for family, *_, address in socket.getaddrinfo(*host, type=socket.SOCK_STREAM):
        families.setdefault(family, []).append((family, address))
    *others, last = [one for turn in zip_longest(*families.values()) for one in turn if one]
    for kind, address in others:
        try:
            connection = _connect_address(kind, address, ADDRESS_SHARE * timeout)
        except OSError:
            continue
        connection.settimeout(timeout)
        return connection
    return _connect_address(last[0], last[1], timeout)


def _connect_address(family: int, address: Any, timeout: float) -> socket.socket:
    connection = socket.socket(family, socket.SOCK_STREAM)
    try:
        connection.settimeout(timeout)
        connection.connect(address)
    except BaseException:
        connection.close()
        raise
    return connection


class _Handler(request.AbstractHTTPHandler):
    def do_open(self, http_class: Any, req: request.Request, **options: Any) -> HTTPResponse:
        def create_connection(*args: Any, **kwargs: Any) -> HTTPConnection:
            connection = http_class(*args, **kwargs)
            connection._create_connection = _connect  # http.client has no public hook for this
            return connection

        return super().do_open(create_connection, req, **options)


class _Http(_Handler, request.HTTPHandler):
    pass


class _Https(_Handler, request.HTTPSHandler):
    pass
