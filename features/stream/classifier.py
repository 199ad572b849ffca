"""Converts log events to their declared types and classifies each event independently.

The source's available_at column is set to the append time, so it never decreases within a
partition. Events whose declared available_at is too far in the future are rejected.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import compress
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.sources import Source, future_event_reason
from tondo.features.durations import DAY, duration
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.language.values import validate_value
from tondo.features.offline.ingest import FILE_COLUMN, REASON_COLUMN
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.stream.event_batch import EventBatch
from tondo.features.stream.log import ERASED_ROW, Event
from tondo.features.stream.message_letters import MESSAGE_FIELD, with_message_columns
from tondo.features.stream.rows import stored_type
from tondo.features.values.dtypes import DType, element_dtype, to_arrow
from tondo.features.values.integers import convert_whole_number

OUTCOMES = ("accepted", "late", "malformed", "refused", "duplicates", "erased")
"""The mutually exclusive outcomes of classifying an event."""
ACCEPTED, LATE, MALFORMED, REFUSED, DUPLICATE, ERASED = range(len(OUTCOMES))
_NO_EVENT = len(OUTCOMES)

Outcomes = npt.NDArray[np.int8]

_PYTHON_TYPES = {"bool": bool, "float": float, "int": int, "str": str, "time": int}
_NONE_TYPE = type(None)
# The years 1 to 9999: calendars and lakes do not support others.
_MIN_TIME, _MAX_TIME = -62_135_596_800_000_000, 253_402_300_799_999_999
_MAX_REASON_CHARS = 200


@dataclass(frozen=True, slots=True)
class EventBlock:
    """A batch of classified events in log order.

    Attributes:
        events: The source's columns, plus each event's partition and offset.
        outcomes: Each event's outcome, as an index into OUTCOMES.
        reasons: Dead letter reasons, by row index.
        end: The offset after the last event.
        newest: The last event's append timestamp, in UTC µs.
        ids: The event id digests, or None if unknown.
        originals: The offset of each duplicate's original event, by row index.
        messages: The dead letters' Kafka messages by row index, or None without a topic.
    """

    events: pa.Table
    outcomes: Outcomes
    reasons: Mapping[int, str]
    end: int
    newest: int
    ids: Sequence[bytes | None] | None = None
    originals: Mapping[int, int] = field(default_factory=dict)
    messages: Mapping[int, Mapping[str, Any]] | None = None

    @property
    def accepted_events(self) -> pa.Table:
        """The accepted events."""
        return self._filter(self.outcomes == ACCEPTED)

    @property
    def accepted_ids(self) -> list[bytes | None] | None:
        """The ids of the accepted events."""
        return None if self.ids is None else list(compress(self.ids, self.outcomes == ACCEPTED))

    def letters(self, stream: str, conflicts: Mapping[int, str] | None = None) -> pa.Table:
        """Returns the block's dead letters, with ``stream`` in the file name column.

        Includes accepted events that violate an expectation, and the duplicates in ``conflicts``,
        which maps row indexes to reasons.
        """
        conflicts = conflicts or {}
        is_dead_letter = np.isin(self.outcomes, (LATE, MALFORMED, REFUSED))
        flagged_rows = [row for row in self.reasons if self.outcomes[row] == ACCEPTED]
        is_dead_letter[[*flagged_rows, *conflicts]] = True
        rows = np.flatnonzero(is_dead_letter).tolist()
        reasons = [conflicts.get(row) or self.reasons[row] for row in rows]
        dead_letters = self._filter(is_dead_letter).append_column(
            REASON_COLUMN, pa.array(reasons, pa.string())
        )
        dead_letters = dead_letters.append_column(
            FILE_COLUMN, pa.repeat(stream, dead_letters.num_rows)
        )
        if self.messages is None:
            return dead_letters
        return with_message_columns(dead_letters, [self.messages.get(row, {}) for row in rows])

    @property
    def rejected_feed_row_count(self) -> int:
        """The number of rows that the topic feed accepted but the processor rejected."""
        if self.messages is None:
            return 0
        return int(np.isin(self.outcomes, (LATE, MALFORMED, REFUSED)).sum()) - len(self.messages)

    def counts(self) -> dict[str, int]:
        """Returns the number of events per outcome."""
        counts = np.bincount(self.outcomes, minlength=len(OUTCOMES)).tolist()
        return dict(zip(OUTCOMES, counts, strict=False))

    def _filter(self, mask: npt.NDArray[np.bool_]) -> pa.Table:
        return self.events if mask.all() else self.events.filter(pa.array(mask))


POSITIONS_FIELD = "__positions"
"""The column in marker rows that records the read positions in an external topic."""
PROBLEM_FIELD = "__problem"
"""The log column that records why an external message is not a valid event."""
OUTCOME_FIELD = "__outcome"
"""The log column that marks a row with a PROBLEM as late or refused rather than malformed."""


class _Converted(NamedTuple):
    """Events as typed columns. ``reasons`` says why some are malformed, by row index."""

    columns: dict[str, pa.Array]
    offsets: npt.NDArray[np.int64]
    append_times: npt.NDArray[np.int64]
    reasons: dict[int, str]
    erased_rows: list[int]
    marker_rows: list[int]


class EventClassifier:
    """Classifies a source's events as accepted, late, malformed, refused or erased.

    ``tolerance`` is how far in the future available_at may be, in µs. ``quarantined`` maps the
    offsets of failed events to reasons; these events count as malformed. Raises DefinitionError if
    the source has no stream.
    """

    def __init__(
        self,
        source: Source,
        partition: int,
        *,
        tolerance: int = DAY,
        quarantined: Mapping[int, str],
    ) -> None:
        if source.stream is None:
            raise DefinitionError(
                f"source {source.name!r} has no stream",
                "Add stream='…' to the source's definition.",
            )
        self._source = source
        self._partition = partition
        self._future_tolerance = tolerance
        self._quarantine_reasons = quarantined
        self._columns = source.columns
        self._stored_schema = pa.schema(
            {name: stored_type(dtype) for name, dtype in self._columns.items()}
            | {PROBLEM_FIELD: pa.string(), POSITIONS_FIELD: pa.struct([])}
        )

    def __call__(self, events: Sequence[Event]) -> EventBlock:
        """Converts a non-empty sequence of events to a block with an outcome for each."""
        converted = self._parse_columns(events) if isinstance(events, EventBatch) else None
        converted = converted or self._convert_values(events)
        columns, offsets, append_times, reasons, erased_rows, marker_rows = converted
        quarantined = self._quarantine_reasons
        for row in np.flatnonzero(np.isin(offsets, [*quarantined])).tolist() if quarantined else ():
            reasons[row] = quarantined[int(offsets[row])]
        rows = {row: events[row].row for row in sorted(reasons)}
        outcomes = self._classify(columns, append_times, reasons)
        outcomes[erased_rows], outcomes[marker_rows] = ERASED, _NO_EVENT
        messages = {row: each[MESSAGE_FIELD] for row, each in rows.items() if MESSAGE_FIELD in each}
        outcomes[[*messages]] = [rows[row].get(OUTCOME_FIELD, MALFORMED) for row in messages]
        is_refused = outcomes == REFUSED
        available_times = columns[self._source.available_at]
        columns[self._source.available_at] = _available_times(
            available_times, append_times, is_refused
        )
        columns[PARTITION_COLUMN] = pa.repeat(pa.scalar(self._partition, pa.int32()), len(events))
        columns[OFFSET_COLUMN] = pa.array(offsets)
        return EventBlock(
            pa.table(columns),
            outcomes,
            reasons,
            int(offsets[-1]) + 1,
            int(append_times[-1]),
            messages=messages if self._source.topic else None,
        )

    def _parse_columns(self, events: EventBatch) -> _Converted | None:
        """Parses what intake has validated. Returns None if the values must be checked again."""
        if (table := events.columns(self._stored_schema)) is None:
            return None
        try:
            columns = {
                name: _from_stored(table[name].combine_chunks(), dtype)
                for name, dtype in self._columns.items()
            }
        except pa.ArrowInvalid:
            return None
        problems, markers = table[PROBLEM_FIELD], table[POSITIONS_FIELD]
        has_erased_rows = None in events.rows
        return _Converted(
            columns,
            np.arange(events.start, events.end),
            np.array(events.times, np.int64),
            {row: problems[row].as_py() for row in _valid_rows(problems)},
            [row for row, each in enumerate(events.rows) if each is None]
            if has_erased_rows
            else [],
            _valid_rows(markers),
        )

    def _convert_values(self, events: Sequence[Event]) -> _Converted:
        events = [*events]
        rows = [event.row for event in events]
        problems = enumerate(row.get(PROBLEM_FIELD) for row in rows)
        reasons = {row: problem for row, problem in problems if problem is not None}
        columns = {
            name: _convert_column(name, [row.get(name) for row in rows], dtype, reasons)
            for name, dtype in self._columns.items()
        }
        return _Converted(
            columns,
            np.array([event.offset for event in events], np.int64),
            np.array([event.appended_at for event in events], np.int64),
            reasons,
            [index for index, row in enumerate(rows) if row is ERASED_ROW],
            [index for index, row in enumerate(rows) if POSITIONS_FIELD in row],
        )

    def _classify(
        self,
        columns: Mapping[str, pa.Array],
        append_times: npt.NDArray[np.int64],
        reasons: dict[int, str],
    ) -> Outcomes:
        """Returns each event's outcome and records dead letter reasons in ``reasons``."""
        source = self._source
        times, has_time = _to_micros_and_mask(columns[source.event_time])
        declared_times, is_declared = _to_micros_and_mask(columns[source.available_at])
        for row in np.flatnonzero(~has_time).tolist():
            reasons.setdefault(row, f"no {source.event_time}")
        outcomes = np.zeros(len(append_times), dtype=np.int8)
        outcomes[list(reasons)] = MALFORMED
        is_future = (
            is_declared
            & (declared_times > append_times + self._future_tolerance)
            & (outcomes == ACCEPTED)
        )
        outcomes[is_future] = REFUSED
        future_reason = future_event_reason(source, self._future_tolerance)
        reasons |= dict.fromkeys(np.flatnonzero(is_future).tolist(), future_reason)
        if source.lateness is not None:
            received_times = append_times
            for name in source.lateness_columns:
                broker_times, is_known = _to_micros_and_mask(columns[name])
                received_times = np.where(is_known, broker_times, received_times)
            is_late = (received_times - times > source.lateness) & (outcomes == ACCEPTED)
            outcomes[is_late] = LATE
            reason = f"known more than {duration(source.lateness)} after {source.event_time}"
            reasons |= dict.fromkeys(np.flatnonzero(is_late).tolist(), reason)
        for row, reason in source.unexpected(columns).items():
            if outcomes[row] == ACCEPTED:
                reasons[row] = reason
                outcomes[row] = ACCEPTED if source.keeps_unexpected else REFUSED
        return outcomes


def _convert_column(
    name: str, values: list[Any], dtype: DType, reasons: dict[int, str]
) -> pa.Array:
    """Converts values to ``dtype``. Invalid values become null and are noted in ``reasons``."""
    if set(map(type, values)) <= {_NONE_TYPE, _PYTHON_TYPES.get(dtype, _NONE_TYPE)}:
        try:
            return _to_array(values, dtype)
        except pa.ArrowInvalid, OverflowError, UnicodeEncodeError:
            pass  # the loop below finds the invalid values
    valid_values = list(values)
    for row, value in enumerate(values):
        try:
            valid_values[row] = _validate_value(name, value, dtype)
        except (BadInput, pa.ArrowInvalid, OverflowError, TypeError, UnicodeEncodeError) as error:
            valid_values[row] = None
            reasons.setdefault(row, truncate_reason(getattr(error, "what", f"{name}: {error}")))
    return _to_array(valid_values, dtype)


def _to_array(values: list[Any], dtype: DType) -> pa.Array:
    return _from_stored(pa.array(values, stored_type(dtype)), dtype)


def _valid_rows(column: pa.ChunkedArray) -> list[int]:
    rows: list[int] = pc.indices_nonzero(column.is_valid()).to_pylist()
    return rows


def _from_stored(array: pa.Array, dtype: DType) -> pa.Array:
    """Raises ArrowInvalid for a time that is out of range."""
    if dtype in ("time", "list<time>"):
        times = pc.min_max(array if dtype == "time" else array.flatten()).as_py()
        if times["min"] is not None and not _MIN_TIME <= times["min"] <= times["max"] <= _MAX_TIME:
            raise pa.ArrowInvalid("a timestamp is outside the years 1 to 9999")
    return array.cast(to_arrow(dtype))


def _validate_value(name: str, value: Any, dtype: DType) -> Any:
    valid_value = validate_value(name, convert_whole_number(value, dtype), dtype)
    if dtype in ("time", "str"):
        _to_array([valid_value], dtype)
    elif valid_value and dtype in ("list<time>", "list<str>"):
        _to_array(valid_value, element_dtype(dtype))
    return valid_value


def truncate_reason(text: str) -> str:
    """Truncates a reason to the maximum length stored in a dead letter."""
    return text if len(text) <= _MAX_REASON_CHARS else f"{text[:_MAX_REASON_CHARS]}…"


def _to_micros_and_mask(column: pa.Array) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.bool_]]:
    """Returns a timestamp column's values in µs (0 for null) and its validity mask."""
    is_valid = np.asarray(column.is_valid().to_numpy(zero_copy_only=False))
    values = column.cast(pa.int64()).fill_null(0).to_numpy(zero_copy_only=False)
    return np.asarray(values), is_valid


def _available_times(
    declared_times: pa.Array,
    append_times_us: npt.NDArray[np.int64],
    is_refused: npt.NDArray[np.bool_],
) -> pa.Array:
    """Returns each event's append time, or its declared available_at if it was refused."""
    append_times = pa.array(append_times_us, pa.int64()).cast(to_arrow("time"))
    return (
        pc.if_else(pa.array(is_refused), declared_times, append_times)
        if is_refused.any()
        else append_times
    )
