"""Names the columns that a file leaves without a name, such as the index of a pandas frame.

The first of them is ``unnamed_1`` in every format. Empty columns and row numbers are not data, so
they get their name only if it is asked for.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Collection, Iterable, Sequence

from tondo.features.reading.names import is_pandas_index, normalize_name

_NAME_PATTERN = re.compile(r"unnamed_[1-9]\d*")
_SMALLEST_DATE = 10**7
"""Row numbers start below this, while 20250301 and Unix timestamps do not."""


def is_unnamed(name: str) -> bool:
    """Checks whether a name is one that a column without a name gets."""
    return _NAME_PATTERN.fullmatch(name) is not None


def name_columns(
    headers: Sequence[str], declared: Collection[str], has_data: Callable[[int], bool]
) -> tuple[str, ...]:
    """Fills in the missing names. ``has_data`` is called with a column's position."""
    positions = [p for p, name in enumerate(headers) if not name.strip() or is_pandas_index(name)]
    taken = set(map(normalize_name, headers)) if positions else set()
    free_names = (name for n in itertools.count(1) if (name := f"unnamed_{n}") not in taken)
    names = list(headers)
    for position, name in zip(positions, free_names, strict=False):
        if name in declared or has_data(position):
            names[position] = name
    return tuple(names)


def holds_data(cells: Iterable[object], *, may_number_rows: bool) -> bool:
    """Checks whether a sample of a column has values, other than row numbers."""
    texts = [text for cell in cells if cell is not None and (text := str(cell).strip())]
    if may_number_rows and texts and re.fullmatch(r"\d{1,18}", texts[0]):
        # A total or a note may follow the numbered rows.
        numbers = [int(text) for text in texts if re.fullmatch(r"\d{1,18}", text)]
        return min(numbers) >= _SMALLEST_DATE or len(numbers) <= len(texts) / 2
    return bool(texts)
