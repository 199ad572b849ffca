"""The ``tondo mlflow`` commands, which start and stop the tracking server."""

from __future__ import annotations

import typer

from tondo.app.client.session import platform
from tondo.app.terminal.output import echo, print_note

app = typer.Typer(help="Start and stop the MLflow tracking server.", no_args_is_help=True)


@app.command()
def start() -> None:
    """Start the MLflow server now and on every `tondo up`. The platform must be running."""
    from tondo.app.api.tracking.deployment import deploy_mlflow
    from tondo.app.installation.service_switch import start_service
    from tondo.app.installation.services import MLFLOW

    cluster = start_service(platform(), MLFLOW, deploy_mlflow)
    from tondo.app.api.tracking.proxy import MLFLOW_PREFIX

    command = "tondo keys create NAME --role developer --project PROJECT"
    print_note(f"To connect, use this URL and a key from `{command}`:")
    echo(f"export MLFLOW_TRACKING_URI={cluster.http}{MLFLOW_PREFIX} MLFLOW_TRACKING_TOKEN=KEY")


@app.command()
def stop() -> None:
    """Stop the MLflow server. Runs and models are retained."""
    from tondo.app.api.tracking.deployment import undeploy_mlflow
    from tondo.app.installation.service_switch import stop_service
    from tondo.app.installation.services import MLFLOW

    stop_service(platform(), MLFLOW, undeploy_mlflow)
    echo("MLflow server stopped")
