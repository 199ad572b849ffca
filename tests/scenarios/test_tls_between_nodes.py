"""With TLS between nodes, Serve's ports accept only the cluster's own certificates."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile

import pytest

from tests.support.paths import ROOT
from tests.support.ports import free_ports
from tondo.serving.environment import TLS_ENV, serve_environment
from tondo.serving.tls.options import TLS_VARIABLE, TlsOptions

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.newest_ray]


@pytest.mark.timeout(600)
def test_replicas_and_the_fallback_proxy_require_a_certificate() -> None:
    proxy, metrics, stats, fallback, fallback_grpc, replica, last = free_ports(7)
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as folder:
        variables = serve_environment(
            folder,
            metrics_port=metrics,
            stats_port=stats,
            ports=(replica, last),
            fallback_ports=(fallback, fallback_grpc),
        )
        variables[TLS_VARIABLE] = TlsOptions(between_nodes=True, folder=folder).to_json()
        program = [sys.executable, "-m", "tests.support.serving.node_with_tls", folder]
        subprocess.run(
            [*program, *map(str, (proxy, replica, fallback))],
            env={**os.environ, **variables, **TLS_ENV, "PYTHONPATH": str(ROOT)},
            check=True,
        )
