"""Reports an error of a table's library with its own cause, and without secrets."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager

from tondo.features.errors import TondoError, Unavailable

_MAX_CHARACTERS = 600
_MIN_SECRET_LENGTH = 4
_SECRET_NAME = "password|secret|token|sig|signature|credential|(?:access|account|sas)[-_]?key"
_NOISE = re.compile(r"(?:\s|↳|\x1b\[[\d;]*m|\[type=.*\n.*errors\.pydantic\.dev\S*)+")
"""Layout, colors, and the input that pydantic quotes, which may be a catalog's settings."""
_SECRETS = re.compile(
    rf"""(://[^\s:/@]{{0,200}}:)\S{{0,500}}(?=@)
    | ((?:pwd|{_SECRET_NAME})["']?(?:\ ?=\ ?|(?<=["']):\ ?))(?:"[^"]*"|'[^']*'|[^\s&;,]+)
    | (\bBearer\ )[\w.~+/=-]{{16,}}""",
    re.IGNORECASE | re.VERBOSE,
)
"""A URL's password, a parameter such as ``sig=…``, and a token in a header."""


@contextmanager
def wrap_driver_errors(address: str, *errors: type[Exception]) -> Iterator[None]:
    """Re-raises OSError and the given driver errors as Unavailable."""
    error_types: tuple[type[Exception], ...] = (OSError, *errors)
    try:
        yield
    except TondoError:
        raise
    except error_types as error:
        # A traceback would show the original's secrets.
        raise Unavailable(f"{address} cannot be read: {describe_cause(error)}") from None


def describe_cause(error: BaseException) -> str:
    """Returns an error's message on one line, shortened, and with ``***`` for secrets."""
    text = str(error)
    for name, value in os.environ.items():
        if len(value) >= _MIN_SECRET_LENGTH and re.search(f"(?:{_SECRET_NAME})$", name.lower()):
            text = re.sub(rf"(?<!\w){re.escape(value)}(?!\w)", "***", text)
    text = _SECRETS.sub(r"\1\2\3***", _NOISE.sub(" ", text).strip())
    if len(text) > _MAX_CHARACTERS:  # a chain of causes has the root at its end
        text = f"{text[: _MAX_CHARACTERS // 2]} … {text[-_MAX_CHARACTERS // 2 :]}"
    return text or type(error).__name__
