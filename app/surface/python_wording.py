"""Rewords errors about rows for callers in Python, who have arguments and no options."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

from tondo.app.errors import TondoError
from tondo.app.surface.results import has_notes
from tondo.features.frames.files import FILE_NAMES

_FILE = re.compile("|".join(rf"(?:\S*/)?{re.escape(name)}" for name in FILE_NAMES))
_WITH_VALUE = re.compile(
    r"--(times|dates|encoding) (UTC|[A-Z]\w+/\w+|[mun]?s\b|\w+-first|cp\d+|utf-\d+)"
)
_OPTION = re.compile(r"--(times?|dates|decimal|encoding|sheet|label-on|label-id|stream|run)\b")


@contextmanager
def in_python_terms(*, is_in_memory: bool) -> Iterator[None]:
    """Rewords the block's errors, unless a command runs: ``--times UTC`` becomes ``times="UTC"``.

    For rows in memory, they no longer name the temporary file.
    """
    try:
        yield
    except TondoError as error:
        if not has_notes.get():
            what = _FILE.sub("the table", error.what) if is_in_memory else error.what
            hint = error.hint if "tondo " in error.hint else _with_arguments(error.hint)
            if is_in_memory:
                hint = hint.replace(" the file", " the table")
            if error.args[:2] == (error.what, error.hint):
                error.args = (what, hint, *error.args[2:])
            error.what, error.hint = what, hint
        raise


def _with_arguments(hint: str) -> str:
    hint = _WITH_VALUE.sub(r'\1="\2"', hint)
    return _OPTION.sub(lambda option: f"{option[1].replace('-', '_')}=", hint)
