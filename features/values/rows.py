"""Messages about a single row that was passed in Python. Clients use them without Arrow."""

from __future__ import annotations

import logging
from functools import lru_cache

from tondo.features.errors import BadInput

ROW_HINT = "Pass each row as {'column': value}."


def not_a_row_error(name: str, value: object) -> BadInput:
    """Returns the error for an argument whose fields have no names."""
    return BadInput(f"{name} must be a mapping, got {type(value).__name__}", ROW_HINT)


@lru_cache(maxsize=1_024)
def warn_once_about_nan(name: str, column: str) -> None:
    """Warns that NaN in a dictionary is not a missing value."""
    logging.getLogger("tondo").warning(
        "%s[%r] is NaN, which in a dictionary is a float and not null. For a missing number, pass "
        "None, or the pandas row itself instead of row.to_dict().",
        name,
        column,
    )
