"""Runs a serving replica for TONDO_HOME directly on uvicorn, without Ray Serve or HAProxy.

python -m tondo.examples.bench.arms.replica PORT
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence

import uvicorn

from tondo.app.cluster.service.replica import create_replica
from tondo.app.installation.compose import open_platform
from tondo.serving.monitoring.metrics import NO_LABELS
from tondo.serving.replica import tune_interpreter
from tondo.serving.web.response_buffering import enable_write_coalescing
from tondo.serving.web.shell import FastPathMiddleware


class NullExporter:
    """Discards all metrics."""

    def count(self, name: str, amount: int, labels: Mapping[str, str]) -> None:
        """Discards the counter increment."""

    def observe(self, name: str, values: Sequence[float], labels: Mapping[str, str]) -> None:
        """Discards the histogram values."""

    def level(self, name: str, value: float, labels: Mapping[str, str] = NO_LABELS) -> None:
        """Discards the gauge value."""


def main(port: int) -> None:
    """Serves until the process exits."""
    enable_write_coalescing()
    replica = create_replica(open_platform(), NullExporter())
    replica.start()
    tune_interpreter()
    FastPathMiddleware.open(replica.http)
    try:
        uvicorn.run(replica.app, port=port, access_log=False, log_level="warning")
    finally:
        replica.close()


if __name__ == "__main__":
    main(int(sys.argv[1]))
