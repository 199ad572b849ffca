"""Rewrites input errors to mention Python arguments instead of CLI options."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from tondo.app.client.display import in_cli_command
from tondo.app.errors import TondoError
from tondo.features.reading.format import DATE_CHOICES, DECIMAL_MARKS, TICKS_PER_SECOND

_OPTION_VALUE_PATTERNS = {
    "times": "|".join(["UTC", r"[A-Z]\w+(?:/[\w+-]+)+", *TICKS_PER_SECOND]),
    "dates": "|".join(DATE_CHOICES),
    "decimal": "|".join(map(re.escape, DECIMAL_MARKS)),
    "encoding": r"cp\d+|utf-\d+",
    "sheet": r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*\"""",
}
"""Maps each CLI option to a regex that matches its values in error hints."""
_OPTION_PATTERN = re.compile(
    r"--(times?|dates|decimal|encoding|sheet|label-on|label-id|stream|run)\b"
)
_INIT_OPTION_PATTERN = re.compile(
    r"(?<![\w'-])--(blank-is-no|ahead|answer|data|drop|duplicates|every|id|keep|key|label-delay"
    r"|link|next|predict|time|where|within)(?![\w-])"
    # The next word is the option's value, unless it continues the sentence.
    r"(?:(?<!is-no) (?!--|old\b|(?:and|any|applies|both|cannot|compares|does|is|only|or|requires"
    r"|takes|to|would)\s)((?:'[^']*'|\"'\")+|[^\s']*[^\s'.,;:)]))?"
)
_INIT_OPTIONS_PATTERN = re.compile(
    f"{_INIT_OPTION_PATTERN.pattern}(?: {_INIT_OPTION_PATTERN.pattern})*"
)


@contextmanager
def rewrite_errors_for_python(*, is_in_memory: bool) -> Iterator[None]:
    """Rewrites errors for Python callers: ``--times UTC`` becomes ``times="UTC"``.

    For in-memory rows, the temporary file's name is replaced too. Does nothing in a CLI command.
    """
    try:
        yield
    except TondoError as error:
        if not in_cli_command.get():
            message = _hide_file_names(error.what) if is_in_memory else error.what
            hint = error.hint if "tondo " in error.hint else _options_to_kwargs(error.hint)
            if is_in_memory:
                hint = hint.replace(" the file", " the table")
            reword_error(error, message, hint)
        raise


@contextmanager
def pointing_to_source(source: str) -> Iterator[None]:
    """Rewrites hints at parsing options for a command that has none, and reads a source's files."""
    try:
        yield
    except TondoError as error:
        hint = _options_to_kwargs(error.hint).replace(", or with times= in the source", "")
        if "tondo " not in hint and re.search(rf"\b({'|'.join(_OPTION_VALUE_PATTERNS)})=", hint):
            reword_error(error, error.what, f"{hint} Add it to the definition of source {source}.")
        raise


def reword_error(error: TondoError, message: str, hint: str) -> None:
    """Replaces an error's message and hint in place."""
    if error.args[:2] == (error.what, error.hint):
        error.args = (message, hint, *error.args[2:])
    error.what, error.hint = message, hint


def init_options_to_kwargs(text: str) -> str:
    """Rewrites ``--predict churn --next 7d`` in a text to ``predict="churn", next="7d"``."""
    return _options_to_kwargs(_INIT_OPTIONS_PATTERN.sub(_format_init_kwargs, text))


def _format_init_kwargs(options: re.Match[str]) -> str:
    values_by_name: dict[str, list[str]] = {}
    for name, value in _INIT_OPTION_PATTERN.findall(options[0]):
        values = values_by_name.setdefault(name.replace("-", "_"), [])
        values += shlex.split(value) if value.startswith("'") else value.split()
    arguments = []
    for name, values in values_by_name.items():
        literal = ", ".join(json.dumps(value, ensure_ascii=False) for value in values)
        literal = "True" if name == "blank_is_no" else literal
        arguments.append(f"{name}=[{literal}]" if values[1:] else f"{name}={literal}")
    return ", ".join(arguments)


def _hide_file_names(message: str) -> str:
    from tondo.features.frames.files import FRAME_FILE_NAMES

    pattern = "|".join(rf"(?:\S*/)?{re.escape(name)}" for name in FRAME_FILE_NAMES)
    return re.sub(pattern, "the table", message)


def _options_to_kwargs(hint: str) -> str:
    for name, values in _OPTION_VALUE_PATTERNS.items():
        value = rf"(?:{values})(?![\w-])"
        choices_pattern = rf"--{name} ({value}(?:(?:, | or ){value})*)"
        hint = re.sub(choices_pattern, partial(_format_kwargs, name, value), hint)
    return _OPTION_PATTERN.sub(lambda option: f"{option[1].replace('-', '_')}=", hint)


def _format_kwargs(name: str, value_pattern: str, match: re.Match[str]) -> str:
    """Rewrites a match such as ``--times s or ms`` to ``times="s" or times="ms"``."""
    if name == "sheet":  # quoted already
        return f"{name}={match[1]}"
    return re.sub(value_pattern, rf'{name}="\g<0>"', match[1])
