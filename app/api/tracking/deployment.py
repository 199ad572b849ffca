"""Deploys and removes the MLflow server.

Ray is imported lazily, after connecting to the cluster, because it reads its settings at import
time.
"""

from __future__ import annotations

import math

from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import Cluster


def deploy_mlflow(cluster: Cluster, timeout_s: float = math.inf) -> None:
    """Starts or replaces the MLflow server. Raises Unavailable if startup fails."""
    from tondo.app.api.tracking.on_ray import deploy

    try:
        deploy(cluster.home, timeout_s)
    except RuntimeError as error:
        raise Unavailable(f"the MLflow server did not start: {error}", "Run: tondo logs") from error


def undeploy_mlflow() -> None:
    """Stops the MLflow server."""
    from tondo.app.api.tracking.on_ray import undeploy

    undeploy()
