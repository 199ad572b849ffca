"""``tondo metrics``: exports Prometheus and Grafana configuration."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from tondo.app.client.session import platform
from tondo.app.terminal.output import echo

app = typer.Typer(help="Monitor the platform with Prometheus and Grafana.", no_args_is_help=True)


@app.callback()
def _group() -> None:
    """Keeps `export` a subcommand; Typer would otherwise collapse a one-command group."""


@app.command()
def export(
    folder: Annotated[Path, typer.Argument(help="The output folder.")] = Path("monitoring"),
) -> None:
    """Write a Prometheus configuration, alerts and a Grafana dashboard."""
    from tondo.app.monitoring.diagnostics.service.dashboards import export as write

    for path in write(platform(), folder):
        echo(str(path))
