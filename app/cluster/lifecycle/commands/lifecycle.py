"""The ``tondo up``, ``restart``, ``down`` and ``env`` commands."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated

import typer

from tondo.app.client.command_options import ConfigOption
from tondo.app.client.next_hint import suggest_next_command
from tondo.app.client.session import platform, use_config
from tondo.app.errors import BadInput
from tondo.app.installation.entry_point import fast_command_imports
from tondo.app.terminal.output import echo, print_note
from tondo.app.terminal.progress import progress
from tondo.features import compiled


def up(
    config: ConfigOption = None,
    address: Annotated[
        str | None, typer.Option("--address", help="Use this Ray cluster instead of starting one.")
    ] = None,
    block: Annotated[
        bool, typer.Option("--block", help="Stay in the foreground, and stop on SIGTERM or Ctrl-C.")
    ] = False,
    take_over: Annotated[
        bool,
        typer.Option(
            "--take-over", help="Replace the cluster that now runs on the same servers, if any."
        ),
    ] = False,
    switch_seconds: Annotated[
        int,
        typer.Option(
            min=0, help="In a takeover, how long a load balancer needs to notice a change."
        ),
    ] = 15,
) -> None:
    """Start Ray and the platform's services.

    Services that are already running are left alone.
    """
    if take_over and not address:
        hint = "Start Ray on the new machines, then run: tondo up --take-over --address auto"
        raise BadInput("--take-over needs the address of the new Ray cluster", hint)
    use_config(config)
    with fast_command_imports(), progress("up") as on_progress:
        from tondo.app.cluster.lifecycle.service import starting

        if take_over and address:
            from tondo.app.cluster.lifecycle.service.takeover import new_cluster

            summary = new_cluster.take_over(platform(), address, switch_seconds, on_progress)
        else:
            summary = starting.up(platform(), address, on_progress)
    echo(summary)
    if not compiled.is_compiled():
        print_note(f"warning: {compiled.INTERPRETED_MESSAGE}. {compiled.BUILD_HINT}")
    cluster = platform().cluster()
    if cluster is not None:
        if platform().settings.http.api != "off":
            print_note("open the console: tondo console")
        env_vars = cluster.ray_cli_environment.items()
        assignments = " ".join(f"{name}={shlex.quote(value)}" for name, value in env_vars)
        print_note(f"to use the Ray CLI, run: export {assignments}")
    if block:
        from tondo.app.cluster.lifecycle.service.down import await_stop

        await_stop(platform().home)
        down()
    else:
        suggest_next_command()


def restart(
    config: Annotated[
        Path | None,
        typer.Option("--config", help="A settings file. Default: the file used by `tondo up`."),
    ] = None,
) -> None:
    """Restart the platform after an upgrade or a change of settings.

    Predictions are still served during the restart.
    """
    from tondo.app.cluster.lifecycle.service.starting import restart as renew

    use_config(config)
    with progress("restart") as on_progress:
        summary = renew(platform(), on_progress)
    echo(summary)


def down() -> None:
    """Stop everything that `tondo up` started."""
    from tondo.app.cluster.lifecycle.service.down import down as take_down

    with progress("down") as on_progress:
        summary = take_down(platform(), on_progress)
    echo(summary)


def env(
    config: ConfigOption = None,
    head: Annotated[
        bool, typer.Option("--head", help="Add the variables for `ray.redis_url`.")
    ] = False,
    names: Annotated[
        list[str] | None,
        typer.Option("--name", help="Another DNS name for this node's certificate; repeatable."),
    ] = None,
) -> None:
    """Print the variables to set on each node before Ray starts.

    To set them in your shell, run: eval "$(tondo env)".
    """
    from tondo.app.installation.node_environment import head_environment, machine_environment
    from tondo.app.installation.settings import load_settings

    settings = load_settings(config)
    variables = machine_environment(settings, config, names or ())
    for name, value in (variables | (head_environment(settings) if head else {})).items():
        typer.echo(f"export {name}={shlex.quote(value)}")
