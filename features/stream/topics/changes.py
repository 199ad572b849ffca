"""Converts Debezium change events to before-image and after-image rows."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from typing import Any

from tondo.features.definitions.sources import Source
from tondo.features.reading.json_rows import get_nested_value
from tondo.features.reading.json_text import parse_json
from tondo.features.stream.topics.logical import Composite, InvalidValue, Micros, Millis, Nanos
from tondo.features.stream.topics.mongodb_updates import apply_update

Row = dict[str, Any]
REPLICA_IDENTITY_HINT = "In PostgreSQL, run ALTER TABLE … REPLICA IDENTITY FULL."
SNAPSHOT_FIELD = "__snapshot"
"""The key that tags a snapshot row with its stage (such as "first") and its table."""
_ORIGIN_FIELDS = ("snapshot", "name", "db", "schema", "table", "collection")
_ENVELOPE_FIELDS = frozenset({"before", "after", "op"})
_TIMESTAMP_TYPES = {"ts_ms": Millis, "ts_us": Micros, "ts_ns": Nanos}
_METADATA_FIELDS = ("source", "op", "transaction", *_TIMESTAMP_TYPES)
_BEFORE_IMAGE_HINTS = {
    "mongodb": "Set capture.mode=change_streams_update_full_with_pre_image, and enable "
    "changeStreamPreAndPostImages for the collection.",
    "mysql": "Set binlog_row_image=FULL.",
    "mariadb": "Set binlog_row_image=FULL.",
}
_ZERO_VALUE_PATTERN = re.compile(r"(1970-01-01T?)?[0:.-]*Z?|AA==|\{\}")
"""Matches the zero value of a time, number, UUID or JSON document as a string."""


def connector_type(change: Row) -> str:
    """Returns the database type, such as "postgresql", or an empty string if unknown."""
    source = change.get("source")
    return str(source.get("connector") or "") if isinstance(source, dict) else ""


class ChangeUnpacker:
    """Extracts rows from a source's Debezium change events.

    If the source declares ``before_image``, each old row is emitted as a retraction. Otherwise only
    new rows are emitted, and deletes are skipped.
    """

    def __init__(self, source: Source) -> None:
        self._before_image_column, self._event_time = source.before_image, source.event_time
        self._columns = {name.partition(".")[0] for name in source.given_columns}
        self._metadata_fields = [name for name in _METADATA_FIELDS if name in self._columns]
        self._nested_metadata = [
            name for name in source.given_columns if name.startswith(("source.", "transaction."))
        ]

    def is_change_event(self, value: Row) -> bool:
        """Returns whether a message is a change event, allowing for omitted null images."""
        images = [value[name] for name in ("before", "after") if name in value]
        rows = [image for image in images if isinstance(image, dict)]
        if not connector_type(value):
            # An audit log has the same keys, but the source's fields are beside them.
            fields = self._columns.difference(_METADATA_FIELDS)
            nested_matches = max((len(fields & row.keys()) for row in rows), default=0)
            if len(fields & value.keys()) >= max(nested_matches, 1):
                return False
        has_row = bool(rows or (images and connector_type(value)))
        return value.keys() >= _ENVELOPE_FIELDS or (
            has_row and value["op"] in ("c", "r", "u", "d", "t")
        )

    def rows(
        self, change: Row, defaults: Mapping[str, Any], keys: Callable[[], Collection[str]]
    ) -> tuple[list[Row], InvalidValue | None]:
        """Returns a change event's rows, and an error if the change cannot be applied.

        ``defaults`` contains the table's column defaults. ``keys`` returns its primary key columns.
        """
        before, after = _parse_image(change.get("before")), _parse_image(change.get("after"))
        description = change.get("updateDescription")
        if before and description and any(description.values()):
            after = apply_update(before, description)
        metadata = _with_timestamp_units(
            {name: change[name] for name in self._metadata_fields if name in change}
        )
        for name in self._nested_metadata:
            # A column called "source" must not hide source.ts_ms.
            if not isinstance((after or before or {}).get(name.partition(".")[0], {}), dict):
                metadata[name] = get_nested_value(metadata, name)
        if change["op"] == "r":
            metadata[SNAPSHOT_FIELD] = " ".join(
                str(get_nested_value(change, f"source.{n}")) for n in _ORIGIN_FIELDS
            )
        problem = self._detect_missing_row(change, before, after)
        if (
            self._before_image_column
            and before
            and self._has_only_key_columns(change, before, defaults, keys)
        ):
            problem = InvalidValue(
                "the old row appears to contain only key columns", REPLICA_IDENTITY_HINT
            )
        if problem:
            return [metadata | (row or {}) for row in (before, after)], problem
        if self._before_image_column is None:
            return ([] if after is None else [metadata | after]), None
        images = ((before, True), (after, False))
        return [
            {**metadata, **row, self._before_image_column: is_before_image}
            for row, is_before_image in images
            if row is not None
        ], None

    def extract_flattened_rows(self, row: Row) -> tuple[list[Row], InvalidValue | None]:
        """Returns the rows and any error for an event flattened by ExtractNewRecordState."""
        is_delete = row.get("__deleted") in ("true", True) or row.get("__op") == "d"
        if row.get("__op") == "r":
            row[SNAPSHOT_FIELD] = row.get("__source_snapshot")
        if self._before_image_column is None:
            return ([] if is_delete else [row]), None
        if self._before_image_column not in row and (is_delete or row.get("__op") == "u"):
            hint = "Remove the ExtractNewRecordState transform."
            return [row], InvalidValue("before_image requires the full change event", hint)
        return [row], None

    def _detect_missing_row(
        self, change: Row, before: Row | None, after: Row | None
    ) -> InvalidValue | None:
        operation = change["op"]
        if operation == "t":
            hint = "Features still include the removed rows. Use DELETE, or reload the source."
            return InvalidValue("the table was truncated", hint)
        if self._before_image_column and before is None and operation in ("u", "d"):
            hint = _BEFORE_IMAGE_HINTS.get(connector_type(change), REPLICA_IDENTITY_HINT)
            return InvalidValue("the change event is missing the old row", hint)
        if after is None and operation != "d" and (before is None or operation in ("c", "r", "u")):
            hint = _BEFORE_IMAGE_HINTS["mongodb"] if connector_type(change) == "mongodb" else ""
            return InvalidValue("the change event is missing the new row", hint)
        return None

    def _has_only_key_columns(
        self,
        change: Row,
        before: Row,
        defaults: Mapping[str, Any],
        keys: Callable[[], Collection[str]],
    ) -> bool:
        """Returns whether a deleted row appears to contain only its primary key.

        Debezium pads such rows with nulls and defaults. The check is a heuristic, because a real
        row of nulls and defaults looks identical.
        """
        if change["op"] != "d" or connector_type(change) not in ("postgresql", ""):
            return False
        blank_columns = {name for name, value in before.items() if _is_zero(value)}
        if self._event_time in blank_columns:
            return True
        blank_columns |= {name for name, value in before.items() if value == defaults.get(name)}
        if blank_columns.isdisjoint(self._columns):
            return False
        populated_columns = before.keys() - blank_columns
        if not (key := set(keys())):
            return len(populated_columns) <= 1
        return populated_columns <= key and not self._columns.isdisjoint(blank_columns - key)


def _parse_image(row: Any) -> Row | None:
    if isinstance(row, str):  # MongoDB's documents are text, which is empty for null in Protobuf
        row = parse_json(row.encode()) if row else None
    if row is None or isinstance(row, dict):
        return row
    raise ValueError(f"the changed row must be an object, got {type(row).__name__}")


def _with_timestamp_units(metadata: Row) -> Row:
    for name, unit_type in _TIMESTAMP_TYPES.items():
        if isinstance(metadata.get(name), int):
            metadata[name] = unit_type(metadata[name])
    if isinstance(metadata.get("source"), dict):
        _with_timestamp_units(metadata["source"])
    return metadata


def _is_zero(value: Any) -> bool:
    if isinstance(value, Composite):
        return _is_zero(value.value)
    if isinstance(value, dict):
        # The filler for a geometry has a header, and then zeros.
        return all(_is_zero(part) for name, part in value.items() if name != "wkb")
    if isinstance(value, str):
        return _ZERO_VALUE_PATTERN.fullmatch(value) is not None
    return (
        not any(value) if isinstance(value, bytes) else isinstance(value, InvalidValue) or not value
    )
