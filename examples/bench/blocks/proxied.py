"""Compares latency with a bare server's behind a copy of the platform's HAProxy."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil

from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.examples.bench.load import (
    LoadTarget,
    OpenLoopLoad,
    require_complete,
    run_closed_loop,
    run_open_loop,
)
from tondo.examples.bench.processes import HOST, run_server

_CONNECTIONS, _SECONDS = 16, 2.0


@contextmanager
def run_proxy(haproxy: psutil.Process, folder: Path, server_port: int) -> Iterator[str]:
    """Runs another HAProxy with the same rules in front of a server, and yields its URL."""
    command, port = haproxy.cmdline(), find_free_port()
    text = Path(command[command.index("-f") + 1]).read_text()
    for pattern, replacement in {
        r"^(frontend (prometheus|http_frontend_\d+)|listen stats)\n(\W.*\n?)*?(?=^\w|\Z)": "",
        r"^.*(stats socket|server-state|default-server| backup$).*": "",
        r"^ +(server \S+) .*": rf" \1 {HOST}:{server_port}",
        r"^ +bind .*": f" bind {HOST}:{port}",
        r"fd@\d+": "fd@1",
    }.items():
        text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
    (file := folder / "proxy.cfg").write_text(f"{text}\n")
    url = f"http://{HOST}:{port}/"
    with run_server([command[0], "-db", "-f", str(file)], f"{url}-/healthz"):
        yield url


def measure_round(ours: LoadTarget, bare: LoadTarget) -> dict[str, float]:
    """Returns the p95 of both at half of the bare server's capacity."""
    rate = run_closed_loop(bare, _CONNECTIONS, 1.0)["requests_per_s"] / 2
    load = OpenLoopLoad(rate, round(rate * _SECONDS))
    own_us, bare_us = (
        require_complete(run_open_loop(each, load))["p95_us"] for each in (ours, bare)
    )
    return {
        "half_load_per_s": rate,
        "half_load_p95_us": own_us,
        "p95_vs_proxied_bare": own_us / bare_us,
    }
