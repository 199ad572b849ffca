"""Stands in for the control API on a cluster that is being replaced."""

from __future__ import annotations

from ray import serve
from starlette.responses import JSONResponse

from tondo.app.api.problems import API_PREFIX
from tondo.app.installation.home import Home
from tondo.app.installation.other_nodes import home_placement
from tondo.app.monitoring.diagnostics import API_APP_NAME
from tondo.features.system.ray_internals.serve import bind_to_node_address


class ApiPlaceholder:
    """Tells clients to retry. Without it, they would get 404 from the predictors."""

    def __init__(self) -> None:
        bind_to_node_address()

    async def __call__(self) -> JSONResponse:
        """Responds to any request."""
        detail = "the platform is moving to a new cluster"
        problem = {"title": "Service Unavailable", "status": 503, "detail": detail, "error": detail}
        return JSONResponse(problem, 503, {"retry-after": "10"}, "application/problem+json")


def deploy_placeholder(home: Home) -> None:
    """Replaces the control API, and waits until its process has ended."""
    deployment = serve.deployment(
        name="Api",
        max_surge_percent=100,
        ray_actor_options={"num_cpus": 0, **home_placement(home)},
        logging_config={"enable_access_log": False, "log_level": "WARNING"},
    )(ApiPlaceholder)
    serve.run(deployment.bind(), name=API_APP_NAME, route_prefix=API_PREFIX)
