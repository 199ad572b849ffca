"""No command drops a repeated option without saying so."""

from __future__ import annotations

import typer

from tondo.app.cli import app
from tondo.app.terminal.repeated_options import repeated_option_warnings


def commands(command, words=()):
    """Every command below a group, with the words that call it."""
    for name, child in getattr(command, "commands", {}).items():
        yield from commands(child, (*words, name))
    yield words, command


def test_every_option_with_one_value_reports_a_second():
    """Options that collect their values do not, and neither does a value that looks like one."""
    root, reported = typer.main.get_command(app), 0
    for words, command in commands(root):
        for option in command.params:
            if option.param_type_name == "option" and not option.is_flag:
                name = max(option.opts, key=len)
                twice = [*words, option.opts[-1], "a", f"{name}=b"]
                warnings = list(repeated_option_warnings(root, twice))
                assert len(warnings) == (0 if option.multiple else 1), twice
                assert not list(repeated_option_warnings(root, [*words, name, name]))
                reported += len(warnings)
    assert reported > 200


def test_the_command_still_runs(tondo):
    """Scripts may override an earlier option on purpose."""
    result = tondo("sets", "list", "-o", "yaml", "-o", "json")
    assert "--output was passed 2 times" in result.err
    assert result.out.lstrip().startswith(("[", "{"))
