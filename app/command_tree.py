"""The list of commands. Only the command that is run has to be imported."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache
from importlib import import_module
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

from tondo.app.version import current_version

SECTIONS = {
    "Get started": {
        "init": "app.projects.starter.commands.init",
        "deploy": "app.projects.starter.commands.deploy",
        "demo": "examples.demo.command",
        "console": "app.api.console.commands",
    },
    "Apply a project": {
        "plan": "app.projects.apply.commands",
        "diff": "app.projects.apply.commands",
        "apply": "app.projects.apply.commands",
        "undo": "app.projects.apply.commands",
        "findings": "app.terminal.findings",
    },
    "Inspect resources": {
        "get": "app.projects.resources.commands",
        "describe": "app.projects.resources.commands",
        "why": "app.projects.resources.commands",
        "wait": "app.projects.resources.commands",
        "delete": "app.projects.resources.commands",
    },
    "Work with data": {
        "features": "app.data.features.commands.features:app",
        "sets": "app.data.features.commands.retrieval:sets_app",
        "lake": "app.data.features.commands.lake:app",
    },
    "Train and register models": {
        "train": "app.models.runs.commands.training",
        "tune": "app.models.runs.commands.tuning",
        "backtest": "app.models.backtests.commands",
        "runs": "app.models.runs.commands.runs:app",
        "models": "app.models.registry.commands:app",
        "mlflow": "app.api.tracking.commands:app",
    },
    "Serve models": {
        "predict": "app.serving.deployments.commands.predictions",
        "explain": "app.serving.deployments.commands.predictions",
        "replay": "app.serving.replay.commands",
        "rollout": "app.serving.deployments.commands.rollouts:app",
        "experiment": "app.serving.experiments.commands:app",
        "serve": "app.serving.edge.commands",
        "followers": "app.serving.followers.commands:app",
        "llm": "app.serving.llm.commands.gateway:app",
    },
    "Monitor": {
        "status": "app.monitoring.diagnostics.commands.status",
        "top": "app.monitoring.diagnostics.commands.top",
        "slo": "app.monitoring.diagnostics.commands.slo",
        "monitor": "app.monitoring.quality.commands:app",
        "alerts": "app.monitoring.alerts.commands:app",
        "metrics": "app.monitoring.diagnostics.commands.metrics:app",
        "logs": "app.monitoring.diagnostics.commands.logs",
    },
    "Control access": {
        "login": "app.access.commands",
        "logout": "app.access.commands",
        "keys": "app.governance.keys.commands:app",
        "mcp": "app.api.agents.commands",
        "audit": "app.governance.audit.commands.audit:app",
        "watch": "app.governance.audit.commands.watch",
    },
    "Run the platform": {
        "up": "app.cluster.lifecycle.commands.lifecycle",
        "down": "app.cluster.lifecycle.commands.lifecycle",
        "restart": "app.cluster.lifecycle.commands.lifecycle",
        "doctor": "app.monitoring.diagnostics.commands.status",
        "backup": "app.cluster.backup.commands",
        "restore": "app.cluster.restore.commands",
        "transfer": "app.cluster.backup.commands",
    },
    "Set up a cluster": {
        "env": "app.cluster.lifecycle.commands.lifecycle",
        "kubernetes": "app.cluster.lifecycle.commands.kubernetes",
        "region": "app.cluster.regions.commands:app",
        "capacity": "app.cluster.capacity.commands.plan",
        "bench": "examples.bench.command",
    },
}
"""The commands by task, in the order of the help.

A command is the function of its name in the module. A group of commands is ``module:variable``.
"""
_LOCATIONS = {name: location for each in SECTIONS.values() for name, location in each.items()}
COMMAND_NAMES = tuple(_LOCATIONS)


class _Group(TyperGroup):
    """Lists commands with their whole summaries, which Typer would cut off."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Writes a section for each task, or for a subgroup a single one."""
        sections: Mapping[str, Iterable[str]] = {"Commands": self.commands}
        if ctx.parent is None:
            sections = SECTIONS
        width = max(map(len, self.commands), default=0)
        for title, names in sections.items():
            commands = [self.commands[name] for name in names if name in self.commands]
            with formatter.section(title):
                formatter.write_dl(
                    (f"{each.name:{width}}", " ".join((each.help or "").split("\n\n")[0].split()))
                    for each in commands
                    if not each.hidden
                )


def build_app(*names: str) -> typer.Typer:
    """Builds the ``tondo`` application with the given commands and groups."""
    app = typer.Typer(
        name="tondo",
        cls=_Group,
        help="A machine-learning platform on Ray, from features to predictions.",
        no_args_is_help=True,
        add_completion=False,
        pretty_exceptions_enable=False,
        rich_markup_mode=None,
        context_settings={"help_option_names": ["-h", "--help"]},
        epilog="Add --help to a command for its options, or --debug for a traceback.",
    )
    app.callback()(_options)
    for name in names:
        if ":" in _LOCATIONS[name]:
            app.add_typer(_load_group(name), name=name, cls=_Group)
        else:
            app.command()(getattr(import_module(f"tondo.{_LOCATIONS[name]}"), name))
    return app


@cache
def _load_group(name: str) -> typer.Typer:
    module, _, variable = _LOCATIONS[name].partition(":")
    group: typer.Typer = getattr(import_module(f"tondo.{module}"), variable)
    for subgroup in group.registered_groups:
        subgroup.cls = _Group
    if name == "runs":
        from tondo.app.models.automation.commands import backfill

        group.command()(backfill)
    if name == "models":
        from tondo.app.models.batch.commands import predict

        group.command()(predict)
    return _complete_features(group) if name == "features" else group


def _complete_features(data_commands: typer.Typer) -> typer.Typer:
    """Adds the commands that other subjects have under ``tondo features``."""
    from tondo.app.data.derived import commands as derived
    from tondo.app.data.discovery import commands as discovery
    from tondo.app.data.features.commands import retrieval
    from tondo.app.data.streams import commands as streams
    from tondo.app.governance.erasure import commands as erasure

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
