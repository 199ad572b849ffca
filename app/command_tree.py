"""The list of commands. Only the command that is run has to be imported."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import Annotated

import typer

from tondo.app.version import current_version

_COMMANDS = {
    "init": "app.starter.commands.init",
    "deploy": "app.starter.commands.deploy",
    "demo": "examples.demo.command",
    "up": "app.cluster.commands.lifecycle",
    "restart": "app.cluster.commands.lifecycle",
    "down": "app.cluster.commands.lifecycle",
    "status": "app.diagnostics.commands.status",
    "doctor": "app.diagnostics.commands.status",
    "env": "app.cluster.commands.lifecycle",
    "backup": "app.backup.commands",
    "restore": "app.backup.commands",
    "transfer": "app.backup.commands",
    "console": "app.api.console.commands",
    "plan": "app.projects.commands",
    "diff": "app.projects.commands",
    "apply": "app.projects.commands",
    "undo": "app.projects.commands",
    "findings": "app.terminal.findings",
    "get": "app.resources.commands",
    "describe": "app.resources.commands",
    "delete": "app.resources.commands",
    "wait": "app.resources.commands",
    "why": "app.resources.commands",
    "train": "app.runs.commands.training",
    "tune": "app.runs.commands.tuning",
    "backtest": "app.backtests.commands",
    "predict": "app.deployments.commands.predictions",
    "explain": "app.deployments.commands.predictions",
    "replay": "app.replay.commands",
    "serve": "app.edge.commands",
    "slo": "app.diagnostics.commands.slo",
    "top": "app.diagnostics.commands.top",
    "logs": "app.diagnostics.commands.logs",
    "bench": "examples.bench.command",
    "capacity": "app.capacity.commands.plan",
    "kubernetes": "app.cluster.commands.kubernetes",
    "login": "app.access.commands",
    "logout": "app.access.commands",
    "mcp": "app.api.agents.commands",
    "watch": "app.audit.commands.watch",
}
"""The module of each command, whose function has the command's name, in the order of the help."""
_GROUPS = {
    "features": "app.data.commands.features:app",
    "lake": "app.data.commands.lake:app",
    "sets": "app.data.commands.retrieval:sets_app",
    "models": "app.models.commands:app",
    "runs": "app.runs.commands.runs:app",
    "rollout": "app.deployments.commands.rollouts:app",
    "followers": "app.followers.commands:app",
    "region": "app.regions.commands:app",
    "monitor": "app.monitoring.commands:app",
    "alerts": "app.alerts.commands:app",
    "metrics": "app.diagnostics.commands.metrics:app",
    "experiment": "app.experiments.commands:app",
    "audit": "app.audit.commands.audit:app",
    "keys": "app.keys.commands:app",
    "llm": "app.llm.commands.gateway:app",
    "mlflow": "app.api.tracking.commands:app",
}
COMMAND_NAMES = (*_COMMANDS, *_GROUPS)


def build_app(*names: str) -> typer.Typer:
    """Builds the ``tondo`` application with the given commands and groups."""
    app = typer.Typer(
        name="tondo",
        help="Feature store, training, registry, prediction service and control plane on one Ray "
        "cluster.",
        no_args_is_help=True,
        add_completion=False,
        pretty_exceptions_enable=False,
        rich_markup_mode=None,
        context_settings={"help_option_names": ["-h", "--help"]},
        epilog="Add --debug to any command to see the traceback of an error.",
    )
    app.callback()(_options)
    for name in names:
        if name in _COMMANDS:
            app.command()(getattr(import_module(f"tondo.{_COMMANDS[name]}"), name))
        else:
            app.add_typer(_load_group(name), name=name)
    return app


@cache
def _load_group(name: str) -> typer.Typer:
    module, _, variable = _GROUPS[name].partition(":")
    group: typer.Typer = getattr(import_module(f"tondo.{module}"), variable)
    if name == "runs":
        from tondo.app.automation.commands import backfill

        group.command()(backfill)
    return _complete_features(group) if name == "features" else group


def _complete_features(data_commands: typer.Typer) -> typer.Typer:
    """Adds the commands that other subjects have under ``tondo features``."""
    from tondo.app.data.commands import retrieval
    from tondo.app.derived import commands as derived
    from tondo.app.discovery import commands as discovery
    from tondo.app.erasure import commands as erasure
    from tondo.app.streams import commands as streams

    group = typer.Typer(help="Find, load, materialize and read features.", no_args_is_help=True)
    discovery.register(group)
    retrieval.register(data_commands)
    data_commands.command()(derived.derive)
    data_commands.command()(derived.repair)
    for commands in (data_commands, streams.app, erasure.app):
        group.add_typer(commands)
    return group


def _show_version(is_requested: bool) -> None:
    if is_requested:
        typer.echo(f"tondo {current_version()}")
        raise typer.Exit


def _options(
    version: Annotated[
        bool,
        typer.Option("--version", callback=_show_version, is_eager=True, help="Print the version."),
    ] = False,
) -> None:
    pass
