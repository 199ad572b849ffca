"""Deploys and removes the MLflow server.

Ray reads its settings when it is imported, so that must wait until the cluster is connected.
"""

from __future__ import annotations

import math

from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import Cluster


def deploy_mlflow(cluster: Cluster, timeout_s: float = math.inf) -> None:
    """Starts or replaces the server. Raises Unavailable if it does not start."""
    from tondo.app.api.tracking.on_ray import deploy

    try:
        deploy(cluster.home, timeout_s)
    except RuntimeError as error:
        raise Unavailable(f"the MLflow server did not start: {error}", "Run: tondo logs") from error


def undeploy_mlflow() -> None:
    """Stops the server."""
    from tondo.app.api.tracking.on_ray import undeploy

    undeploy()
