"""Ports for what the tests start: free ones that nothing else takes before they are used.

Systems give outgoing connections any port from 32,768 on, at any moment; these lie below. Each of
the processes that run tests side by side has a share of its own, and goes round in it.
"""

from __future__ import annotations

import os
import socket
from itertools import cycle

_FIRST, _LAST = 20_000, 32_767


def free_port() -> int:
    """A port that nobody listens on, on any address of this machine."""
    return free_ports(1)[0]


def free_ports(count: int) -> range:
    """So many of them in a row."""
    found = range(0)
    while len(found) < count:
        port = next(_turn)
        if not _is_free(port):
            found = range(0)
        elif found and port == found.stop:
            found = range(found.start, port + 1)
        else:
            found = range(port, port + 1)
    return found


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("", port))
        except OSError:
            return False
    return True


def _share() -> range:
    """This process's ports; one that is run by itself begins anywhere among all of them."""
    worker = os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")
    size = (_LAST + 1 - _FIRST) // int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    start = _FIRST + size * int(worker)
    return range(start, start + size)


def _rotated(ports: range, start: int) -> list[int]:
    return [*ports[start:], *ports[:start]]


_turn = cycle(_rotated(_share(), os.getpid() * 61 % len(_share())))
