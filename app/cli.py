"""The ``tondo`` command-line interface, also available as ``python -m tondo.app.cli``."""

from __future__ import annotations

import logging
import os
import sys
import traceback
from collections.abc import Sequence
from functools import cache
from typing import Annotated, Any

import typer

from tondo import __version__
from tondo.app.access import commands as access
from tondo.app.alerts import commands as alerts
from tondo.app.api.agents import commands as agents
from tondo.app.api.console import commands as console
from tondo.app.api.tracking import commands as tracking
from tondo.app.audit.commands import audit, watch
from tondo.app.automation import commands as automation
from tondo.app.backtests.commands import backtest
from tondo.app.backup import commands as backup
from tondo.app.capacity.commands import plan as capacity
from tondo.app.client.session import new_session
from tondo.app.cluster.commands import kubernetes, lifecycle
from tondo.app.data.commands import features, lake, retrieval
from tondo.app.deployments.commands import predictions, rollouts
from tondo.app.derived import commands as derived
from tondo.app.diagnostics.commands import logs, metrics, slo, status, top
from tondo.app.discovery import commands as discovery
from tondo.app.edge.commands import serve
from tondo.app.erasure import commands as erasure
from tondo.app.errors import SettingsError, Usage
from tondo.app.experiments import commands as experiments
from tondo.app.followers import commands as followers
from tondo.app.installation import entry_point
from tondo.app.keys import commands as keys
from tondo.app.llm.commands import gateway
from tondo.app.models import commands as models
from tondo.app.monitoring import commands as monitoring
from tondo.app.projects import commands as projects
from tondo.app.regions import commands as regions
from tondo.app.replay import commands as replay
from tondo.app.resources import commands as resources
from tondo.app.runs.commands import runs, training, tuning
from tondo.app.starter.commands import init
from tondo.app.starter.commands.deploy import deploy
from tondo.app.streams import commands as streams
from tondo.app.terminal.output import print_note
from tondo.app.terminal.repeated_options import repeated_option_warnings
from tondo.examples.bench import command as bench
from tondo.examples.demo import command as demo
from tondo.features.errors import is_transient
from tondo.features.system.boundary import (
    Unexpected,
    is_from_user_code,
    summarize_exception,
    wrap_error,
)
from tondo.features.system.fast_imports import collect_garbage_rarely
from tondo.features.system.telemetry import disable_telemetry

EXIT_SUCCESS, FAILED, EXIT_USAGE, EXIT_INTERRUPTED = 0, 1, 2, 130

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


def _show_version(is_requested: bool) -> None:
    if is_requested:
        typer.echo(f"tondo {__version__}")
        raise typer.Exit


@app.callback()
def _options(
    version: Annotated[
        bool,
        typer.Option("--version", callback=_show_version, is_eager=True, help="Print the version."),
    ] = False,
) -> None:
    pass


for command in (
    init.init,
    deploy,
    demo.demo,
    lifecycle.up,
    lifecycle.restart,
    lifecycle.down,
    status.status,
    status.doctor,
    lifecycle.env,
    backup.backup,
    backup.restore,
    backup.transfer,
    console.console,
    projects.plan,
    projects.diff,
    projects.apply,
    projects.undo,
    resources.get,
    resources.describe,
    resources.delete,
    resources.wait,
    resources.why,
    training.train,
    tuning.tune,
    backtest,
    predictions.predict,
    predictions.explain,
    replay.replay,
    serve,
    slo.slo,
    top.top,
    logs.logs,
    bench.bench,
    capacity.capacity,
    kubernetes.kubernetes,
    access.login,
    access.logout,
    agents.mcp,
    watch.watch,
):
    app.command()(command)

# Several packages add commands to `tondo features`.
_features_app = typer.Typer(help="Find, load, materialize and read features.", no_args_is_help=True)
discovery.register(_features_app)
retrieval.register(features.app)
features.app.command()(derived.derive)
for group in (features.app, streams.app, erasure.app):
    _features_app.add_typer(group)

app.add_typer(_features_app, name="features")
app.add_typer(lake.app, name="lake")
app.add_typer(retrieval.sets_app, name="sets")
app.add_typer(models.app, name="models")
runs.app.command()(automation.backfill)
app.add_typer(runs.app, name="runs")
app.add_typer(rollouts.app, name="rollout")
app.add_typer(followers.app, name="followers")
app.add_typer(regions.app, name="region")
app.add_typer(monitoring.app, name="monitor")
app.add_typer(alerts.app, name="alerts")
app.add_typer(metrics.app, name="metrics")
app.add_typer(experiments.app, name="experiment")
app.add_typer(audit.app, name="audit")
app.add_typer(keys.app, name="keys")
app.add_typer(gateway.app, name="llm")
app.add_typer(tracking.app, name="mlflow")


def main() -> None:
    """Runs the CLI and exits with the command's exit code."""
    entry_point.is_command = True
    disable_telemetry()
    collect_garbage_rarely()
    entry_point.is_background = sys.argv[1:2] == [entry_point.BACKGROUND_FLAG]
    sys.exit(run(sys.argv[2 if entry_point.is_background else 1 :]))


@cache
def _command_tree() -> Any:
    """Builds the command tree, once per process."""
    return typer.main.get_command(app)


def run(arguments: Sequence[str]) -> int:
    """Runs a command and returns its exit code: 0 for success, 1 for failure, 2 for misuse."""
    debug = "--debug" in arguments
    command = [argument for argument in arguments if argument != "--debug"]
    logging.getLogger("tondo").setLevel(logging.DEBUG if debug else logging.NOTSET)
    try:
        with new_session(_command_name(command)):
            for warning in repeated_option_warnings(_command_tree(), command):
                print_note(f"Warning: {warning}")
            result = _command_tree()(args=command, prog_name="tondo", standalone_mode=False)
        if result == EXIT_INTERRUPTED:
            raise KeyboardInterrupt  # which typer had turned into an exit code
        return result if isinstance(result, int) else EXIT_SUCCESS
    except Exception as error:
        if debug:
            traceback.print_exc()
        exit_code = _report_error(error)
        return os.EX_TEMPFAIL if entry_point.is_background and is_transient(error) else exit_code
    except KeyboardInterrupt:
        _print_error("interrupted", "")
        return EXIT_INTERRUPTED


def _command_name(arguments: Sequence[str]) -> str:
    """Returns the command name in the arguments, such as ``tondo keys create``."""
    words, group = ["tondo"], _command_tree()
    for word in arguments:
        if (group := getattr(group, "commands", {}).get(word)) is None:
            break
        words.append(word)
    return " ".join(words)


def _report_error(error: Exception) -> int:
    """Prints the error and its hint; returns the exit code."""
    if isinstance(error, typer.TyperException):
        return _report_usage_error(error)
    if isinstance(error, BrokenPipeError):
        # The reader closed the pipe, as `head` does; that is not an error.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_SUCCESS
    if isinstance(error, typer.Abort):
        _print_error("aborted: nothing was changed", "Answer y, or pass --yes.")
    elif not isinstance(tondo_error := wrap_error(error), Unexpected):
        _print_error(tondo_error.what, tondo_error.hint)
    elif tondo_error is not error and is_from_user_code(error):
        traceback.print_exception(error)
        _print_error(
            summarize_exception(error), "Fix the error in your code: see the traceback above."
        )
    else:
        _print_error(tondo_error.what, "Run the command again with --debug to see the traceback.")
    return EXIT_USAGE if isinstance(error, Usage | SettingsError) else FAILED


def _report_usage_error(error: typer.TyperException) -> int:
    """Prints a usage error, such as an unknown option, and returns the exit code.

    If a command group was invoked without a subcommand, prints the group's help.
    """
    message = error.format_message().replace(": Value error, ", ": ")
    if message.startswith("Usage:"):
        print(message, file=sys.stderr)
    else:
        context = getattr(error, "ctx", None)
        _print_error(message, f"See {context.command_path if context else 'tondo'} --help.")
    return EXIT_USAGE


def _print_error(message: str, hint: str) -> None:
    print_note(f"Error: {message}")
    if hint:
        print_note(f"Hint: {hint}")


if __name__ == "__main__":
    main()
