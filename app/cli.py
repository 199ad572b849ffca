"""The ``tondo`` command-line interface, also available as ``python -m tondo.app.cli``."""

from __future__ import annotations

import logging
import os
import sys
import traceback
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any

import typer

from tondo.app.client.session import new_session, platform
from tondo.app.command_tree import COMMAND_NAMES, build_app
from tondo.app.errors import SettingsError, TondoError, Usage
from tondo.app.installation import entry_point
from tondo.app.terminal.finding_history import FindingHistory
from tondo.app.terminal.findings import printing_findings
from tondo.app.terminal.output import print_note
from tondo.app.terminal.repeated_options import repeated_option_warnings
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


def main() -> None:
    """Runs the CLI and exits with the command's exit code."""
    entry_point.is_command = True
    disable_telemetry()
    collect_garbage_rarely()
    entry_point.is_background = sys.argv[1:2] == [entry_point.BACKGROUND_FLAG]
    sys.exit(run(sys.argv[2 if entry_point.is_background else 1 :]))


def __getattr__(name: str) -> typer.Typer:
    """Provides ``app``, the application with all commands."""
    if name == "app":
        return build_app(*COMMAND_NAMES)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


@cache
def _command_tree(first_word: str = "") -> Any:
    """Builds one command, or all of them for the help and for suggestions."""
    names = [first_word] if first_word in COMMAND_NAMES else COMMAND_NAMES
    return typer.main.get_command(build_app(*(() if first_word == "--version" else names)))


def run(arguments: Sequence[str]) -> int:
    """Runs a command and returns its exit code: 0 for success, 1 for failure, 2 for misuse."""
    debug = "--debug" in arguments
    command = [argument for argument in arguments if argument != "--debug"]
    logging.getLogger("tondo").setLevel(logging.DEBUG if debug else logging.NOTSET)
    try:
        tree = _command_tree(*command[:1])
        name = _command_name(tree, command)
        history = None if entry_point.is_background else FindingHistory(_findings_folder, name)
        with new_session(name), printing_findings(history):
            for warning in repeated_option_warnings(tree, command):
                print_note(f"Warning: {warning}")
            result = tree(args=command, prog_name="tondo", standalone_mode=False)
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


def _findings_folder() -> Path | None:
    """Returns the folder in the command's home, unless that is remote or does not exist yet."""
    try:
        home = platform().home
    except TondoError:
        return None
    return home.finding_texts if home.catalog.exists() or home.run.exists() else None


def _command_name(tree: Any, arguments: Sequence[str]) -> str:
    """Returns the command name in the arguments, such as ``tondo keys create``."""
    words, group = ["tondo"], tree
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
