"""MLflow's server on the cluster, as one Serve application under ``/mlflow``."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from ray import serve

from tondo.app.api.callers import Callers
from tondo.app.api.refusals import Refusals
from tondo.app.api.tracking.entrance import PREFIX, Tracking
from tondo.app.api.tracking.recording import record_ended
from tondo.app.api.tracking.server import open_server
from tondo.app.backup.standby import at_home
from tondo.app.platform.home import Home
from tondo.app.platform.other_nodes import beside
from tondo.app.platform.services import MLFLOW
from tondo.features.ray_internals import listen_on_own_address

APP = MLFLOW.application


class TrackingReplica:
    """The Serve deployment: one process, where the files are."""

    def __init__(self, home: str) -> None:
        listen_on_own_address()
        platform = at_home(home)
        mlflow = open_server(platform.home.tracking)
        ended = partial(record_ended, platform)
        self._app = Tracking(mlflow, platform, Callers(platform), Refusals(platform), ended)

    def __serve_build_asgi_app__(self) -> object:
        """The application that Serve mounts."""
        return self._app


def deploy(home: str) -> None:
    """Deploys the server or replaces it, and waits until it answers. Raises RuntimeError."""
    deployment = serve.deployment(
        name="Tracking",
        num_replicas=1,
        max_ongoing_requests=1_000,
        ray_actor_options={"num_cpus": 0, **beside(Home(Path(home)))},
        graceful_shutdown_timeout_s=2,
        logging_config={"enable_access_log": False, "log_level": "WARNING"},
    )(serve.ingress()(TrackingReplica))
    serve.run_many([serve.RunTarget(deployment.bind(home), APP, PREFIX)])


def undeploy() -> None:
    """Stops the server; its files remain."""
    serve.delete(APP)
