"""The limits of size, nesting and expansion for data files, which docs/reference/limits.md states.

A small file must not be able to fill the memory, so each limit is checked before the work.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable

from tondo.features.errors import BadInput

MIB = 1 << 20
MAX_COLUMNS = 100_000
MAX_DEPTH = 100
MAX_ROW_BYTES = 32 * MIB
_MAX_EXPANSION, _ALWAYS_ALLOWED_BYTES = 500, 256 * MIB
_MAX_LISTED = 10


def list_some(texts: Iterable[str], limit: int = _MAX_LISTED) -> str:
    """Joins the first few texts with commas, and counts the others."""
    rest = iter(texts)
    listing = ", ".join(itertools.islice(rest, limit))
    count = sum(1 for _ in rest)
    return f"{listing} and {count:,} more" if count else listing


def unpacked_limit(file_bytes: int) -> int:
    """Returns the number of bytes to which a file of this size may expand."""
    return max(_ALWAYS_ALLOWED_BYTES, _MAX_EXPANSION * file_bytes)


def expansion_error(subject: str) -> BadInput:
    """Builds the error for a file or a column that exceeds ``unpacked_limit``."""
    return BadInput(
        f"{subject} expands to more than {_MAX_EXPANSION} times the file's size",
        "Check it for huge or repeated values. If they are intended, use uncompressed CSV.",
    )


def long_row_error(file: str) -> BadInput:
    """Builds the error for a row that exceeds ``MAX_ROW_BYTES``."""
    return BadInput(
        f"{file} has a row of more than {MAX_ROW_BYTES // MIB} MiB",
        "Write one row per line, and keep large values in files of their own.",
    )


def nesting_error(file: str) -> BadInput:
    """Builds the error for values that exceed ``MAX_DEPTH``."""
    return BadInput(
        f"{file} is nested more than {MAX_DEPTH} levels deep",
        "Flatten the values, or store them as strings.",
    )
