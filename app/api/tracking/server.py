"""Wraps the MLflow server as an ASGI application, with its data in the Tondo home."""

from __future__ import annotations

import os
from pathlib import Path

from tondo.app.api.auth_middleware import AsgiApp

_MLFLOW_SETTINGS = {
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "MLFLOW_ENABLE_WORKSPACES": "true",
    "MLFLOW_SERVER_DISABLE_SECURITY_MIDDLEWARE": "true",  # the proxy checks hosts
    "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false",
}


def create_mlflow_app(folder: Path) -> AsgiApp:
    """Creates the server, with its database and artifacts in ``folder``. Call once per process."""
    os.environ.update(_MLFLOW_SETTINGS)
    from a2wsgi import WSGIMiddleware
    from mlflow.server import app, constants
    from mlflow.server.handlers import initialize_backend_stores

    folder.mkdir(parents=True, exist_ok=True)
    database_url = f"sqlite:///{folder.absolute() / 'mlflow.db'}"
    os.environ |= {
        constants.BACKEND_STORE_URI_ENV_VAR: database_url,
        constants.ARTIFACT_ROOT_ENV_VAR: "mlflow-artifacts:/",
        constants.ARTIFACTS_DESTINATION_ENV_VAR: str(folder.absolute() / "artifacts"),
        constants.SERVE_ARTIFACTS_ENV_VAR: "true",
    }
    initialize_backend_stores(database_url, database_url, "mlflow-artifacts:/")
    asgi_app: AsgiApp = WSGIMiddleware(app)
    return asgi_app
