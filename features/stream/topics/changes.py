"""The rows of a message: one as a rule, and one or two for a change of a database.

Changes have the form of Debezium: an envelope with the row before and after.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.reading.json_text import parse_json

_FORM = frozenset({"before", "after", "op"})
_ABOUT = ("source", "op", "ts_ms", "transaction")


def rows_of(value: Any, before_image: str | None) -> list[dict[str, Any]]:
    """The rows of a message's value; none for one that only marks a deletion.

    ``before_image`` names the column that is true for rows that take an earlier one back. Without
    it, the new state of a row is an event, and deletions are left out. Raises BadInput for a value
    that is no row.
    """
    if isinstance(value, dict) and value.keys() == {"schema", "payload"}:
        value = value["payload"]
    if value is None:
        return []
    if not isinstance(value, dict):
        raise BadInput(f"it is a {type(value).__name__}, not an object")
    return _changed(value, before_image) if value.keys() >= _FORM else [value]


def _changed(change: Mapping[str, Any], before_image: str | None) -> list[dict[str, Any]]:
    about = {name: change[name] for name in _ABOUT if name in change}
    before, after = (
        parse_json(row.encode()) if isinstance(row, str) else row  # as from MongoDB
        for row in (change["before"], change["after"])
    )
    if before_image is None:
        return [] if after is None else [about | after]
    if change["op"] in ("u", "d") and before is None:
        raise BadInput(
            "the change does not have the row before it",
            "In PostgreSQL, run ALTER TABLE … REPLICA IDENTITY FULL.",
        )
    rows = [] if before is None else [about | before | {before_image: True}]
    return [*rows, *([] if after is None else [about | after | {before_image: False}])]
