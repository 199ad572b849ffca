"""Runs a serving replica for TONDO_HOME directly on uvicorn, without Ray Serve or HAProxy.

python -m tondo.examples.bench.arms.replica PORT
"""

from __future__ import annotations

import sys

import uvicorn

from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import open_platform
from tondo.serving.monitoring.metrics import NullExporter
from tondo.serving.replica import tune_interpreter
from tondo.serving.web.response_buffering import enable_write_coalescing
from tondo.serving.web.shell import FastPathMiddleware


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
