"""Checks that the commands in a hint can be parsed."""

from __future__ import annotations

import re
import shlex

import typer

from tondo.app.cli import app

TREE = typer.main.get_command(app)


def commands_in(hint: str) -> list[list[str]]:
    """The arguments of each command; it ends at a semicolon or with the hint."""
    return [shlex.split(command) for command in re.findall(r"\btondo ([^;]*)", hint)]


def assert_runs(arguments: list[str]) -> None:
    """Parses a command as the command line does, without running it."""
    assert not [word for word in arguments if re.search(r"[A-Z]{3}|…|\w[.,]$", word)], arguments
    command, rest = TREE, arguments
    while hasattr(command, "commands"):
        command, rest = command.commands[rest[0]], rest[1:]
    options = command.make_context("tondo", list(rest)).params
    if arguments[0] == "rollout" and arguments[1] not in ("check", "resume", "status"):
        assert options["reason"], arguments
