"""Recognizes columns that look like times but were read as numbers or text."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.projects.draft.findings import MOSTLY
from tondo.app.projects.draft.tables import Column, Table

_NAME = re.compile(
    r"(?<!to_)(?<!up)(?<!candi)date|datum|fecha|_(at|on|dt)$|^(dt|day|month|period|when)$"
)
_DAY, _MONTH = r"(0[1-9]|[12]\d|3[01])", r"(0[1-9]|1[0-2])"
_YEAR = r"(19|20)?\d\d"
_DIGITS = (
    rf"^({_YEAR}{_MONTH}{_DAY}|{_DAY}{_MONTH}{_YEAR}|{_MONTH}{_DAY}{_YEAR}|(19|20)\d\d{_MONTH})$"
)
_MONTH_AND_YEAR = (
    r"(?i)^(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)"
    rf"(uary|ruary|ch|il|e|y|ust|t|tember|ober|ember)?[-/. ']+{_YEAR}$"
)
_SAMPLE = 1_000


def is_unread_time(column: Column) -> bool:
    """Whether a column has such values as Nov-25, or as 950324 under the name of a date."""
    is_named = _NAME.search(column.name) is not None
    if column.dtype != "str" and not (is_named and column.dtype in ("int", "float")):
        return False
    texts = column.values.drop_null()[:_SAMPLE].cast(pa.string())
    patterns = (_MONTH_AND_YEAR, _DIGITS) if is_named else (_MONTH_AND_YEAR,)
    matches = max(pc.match_substring_regex(texts, each).true_count for each in patterns)
    return bool(matches >= MOSTLY * len(texts) > 0)


def unread_time_notes(table: Table) -> Iterator[str]:
    """A question about each column of a table that looks like times."""
    for column in filter(is_unread_time, table.columns.values()):
        yield (
            f"Check: is {table.name}.{column.name} a time? Values such as "
            f"{column.values.drop_null()[0].as_py()!r} are not read as times, so later rows cannot "
            "be told from earlier ones. If it is, write it like 2025-01-31 and run init again."
        )
