"""Types the events of a log and decides which are accepted, each independently of all others.

An event becomes available when it is appended: its source's available_at column is set to that
time. So no event of a partition becomes available before an earlier one. Events that claim to
become available much later are refused.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import compress
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.sources import Source, future_event_reason
from tondo.features.durations import DAY, duration
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.language.values import validate_value
from tondo.features.offline.ingest import FILE, REASON
from tondo.features.offline.lake import OFFSET, PARTITION
from tondo.features.stream.log import NO_ROW, Event
from tondo.features.stream.message_letters import MESSAGE, with_messages
from tondo.features.values.dtypes import DType, element_of, to_arrow

OUTCOMES = ("accepted", "late", "malformed", "refused", "duplicates", "erased")
"""The possible outcomes of an event; each event that is read has exactly one."""
ACCEPTED, LATE, MALFORMED, REFUSED, DUPLICATE, ERASED = range(len(OUTCOMES))
_NO_EVENT = len(OUTCOMES)

Outcomes = npt.NDArray[np.int8]

_EXACT = {"bool": bool, "float": float, "int": int, "str": str, "time": int}
_NULL = type(None)
# The years 1 to 9999: calendars and lakes do not support others.
_FIRST_TIME, _LAST_TIME = -62_135_596_800_000_000, 253_402_300_799_999_999
_MAX_REASON_CHARS = 200


@dataclass(frozen=True, slots=True)
class Block:
    """Events in the order of the log, with the outcome of each.

    ``events`` has the source's columns and each event's position in the log. ``outcomes`` are
    indexes into OUTCOMES, ``reasons`` are by row. ``end`` is the offset after the last event,
    ``newest`` is when it was appended, UTC µs. ``ids`` are digests of event ids; None if unknown.
    ``originals`` has, for the row of each duplicate, the offset of the first event with its id.
    ``messages`` has what dead letters keep of their messages, by row; None without a topic.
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
    def accepted(self) -> pa.Table:
        """The accepted events."""
        return self._filter(self.outcomes == ACCEPTED)

    @property
    def accepted_ids(self) -> list[bytes | None] | None:
        """The ids of the accepted events."""
        return None if self.ids is None else list(compress(self.ids, self.outcomes == ACCEPTED))

    def letters(self, stream: str, conflicts: Mapping[int, str] | None = None) -> pa.Table:
        """The dead letters with their reasons; ``stream`` is used in place of a file name.

        Accepted events that are not as expected are among them, and so are the duplicates that have
        a reason in ``conflicts``, by row.
        """
        conflicts = conflicts or {}
        dead = np.isin(self.outcomes, (LATE, MALFORMED, REFUSED))
        flagged_rows = [row for row in self.reasons if self.outcomes[row] == ACCEPTED]
        dead[[*flagged_rows, *conflicts]] = True
        rows = np.flatnonzero(dead).tolist()
        reasons = [conflicts.get(row) or self.reasons[row] for row in rows]
        letters = self._filter(dead).append_column(REASON, pa.array(reasons, pa.string()))
        letters = letters.append_column(FILE, pa.repeat(stream, letters.num_rows))
        if self.messages is None:
            return letters
        return with_messages(letters, [self.messages.get(row, {}) for row in rows])

    @property
    def rejected_after_copy(self) -> int:
        """How many rows are rejected although a topic's feed counted them as events."""
        if self.messages is None:
            return 0
        return int(np.isin(self.outcomes, (LATE, MALFORMED, REFUSED)).sum()) - len(self.messages)

    def counts(self) -> dict[str, int]:
        """The number of events by outcome."""
        counted = np.bincount(self.outcomes, minlength=len(OUTCOMES)).tolist()
        return dict(zip(OUTCOMES, counted, strict=False))

    def _filter(self, mask: npt.NDArray[np.bool_]) -> pa.Table:
        return self.events if mask.all() else self.events.filter(pa.array(mask))


POSITIONS = "__positions"
"""The column in marker rows that records the read positions in an external topic."""
PROBLEM = "__problem"
"""The log column that records why an external message is not a valid event."""
OUTCOME = "__outcome"
"""The log column that marks a row with a PROBLEM as late or refused rather than malformed."""


class EventClassifier:
    """Decides the outcome of a source's events. ``tolerance`` is in µs.

    ``quarantined`` has, by offset, the reasons of events that could not be computed; these count as
    malformed. Raises DefinitionError for a source that cannot be streamed.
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
            raise DefinitionError(f"source {source.name!r} has no stream", "Declare stream='…'.")
        self._source = source
        self._partition = partition
        self._tolerance = tolerance
        self._quarantined = quarantined
        self._columns = source.columns

    def __call__(self, events: Sequence[Event]) -> Block:
        """Converts a non-empty sequence of events to a block with an outcome for each."""
        reasons = {
            row: reason
            for row, event in enumerate(events)
            if (reason := self._quarantined.get(event.offset) or event.row.get(PROBLEM)) is not None
        }
        rows = [event.row for event in events]
        columns = {
            name: _convert_column(name, [row.get(name) for row in rows], dtype, reasons)
            for name, dtype in self._columns.items()
        }
        appended = np.array([event.appended_at for event in events], dtype=np.int64)
        outcomes = self._classify(columns, appended, reasons)
        outcomes[[row for row, event in enumerate(events) if event.row is NO_ROW]] = ERASED
        outcomes[[row for row, event in enumerate(events) if POSITIONS in event.row]] = _NO_EVENT
        messages = {row: rows[row][MESSAGE] for row in reasons if MESSAGE in rows[row]}
        outcomes[[*messages]] = [rows[row].get(OUTCOME, MALFORMED) for row in messages]
        refused = outcomes == REFUSED
        available = columns[self._source.available_at]
        columns[self._source.available_at] = _available_times(available, appended, refused)
        columns[PARTITION] = pa.repeat(pa.scalar(self._partition, pa.int32()), len(events))
        columns[OFFSET] = pa.array([event.offset for event in events], pa.int64())
        last = events[-1]
        return Block(
            pa.table(columns),
            outcomes,
            reasons,
            last.offset + 1,
            last.appended_at,
            messages=messages if self._source.topic else None,
        )

    def _classify(
        self,
        columns: Mapping[str, pa.Array],
        appended: npt.NDArray[np.int64],
        reasons: dict[int, str],
    ) -> Outcomes:
        """The outcome of each event; adds the reasons to ``reasons``."""
        source = self._source
        times, has_time = _micros(columns[source.event_time])
        declared, is_declared = _micros(columns[source.available_at])
        for row in np.flatnonzero(~has_time).tolist():
            reasons.setdefault(row, f"no {source.event_time}")
        outcomes = np.zeros(len(appended), dtype=np.int8)
        outcomes[list(reasons)] = MALFORMED
        early = is_declared & (declared > appended + self._tolerance) & (outcomes == ACCEPTED)
        outcomes[early] = REFUSED
        too_soon = future_event_reason(source, self._tolerance)
        reasons |= dict.fromkeys(np.flatnonzero(early).tolist(), too_soon)
        if source.lateness is not None:
            late = (appended - times > source.lateness) & (outcomes == ACCEPTED)
            outcomes[late] = LATE
            reason = f"known more than {duration(source.lateness)} after {source.event_time}"
            reasons |= dict.fromkeys(np.flatnonzero(late).tolist(), reason)
        for row, reason in source.unexpected(columns).items():
            if outcomes[row] == ACCEPTED:
                reasons[row] = reason
                outcomes[row] = ACCEPTED if source.keeps_unexpected else REFUSED
        return outcomes


def _convert_column(
    name: str, values: list[Any], dtype: DType, reasons: dict[int, str]
) -> pa.Array:
    """A column in its declared type. Values of other types become null and add to ``reasons``."""
    if set(map(type, values)) <= {_NULL, _EXACT.get(dtype, _NULL)}:
        try:
            return _to_array(values, dtype)
        except (pa.ArrowInvalid, OverflowError, UnicodeEncodeError):
            pass  # one value does not fit; it is found below
    valid_values = list(values)
    for row, value in enumerate(values):
        try:
            valid_values[row] = _validate_value(name, value, dtype)
        except (BadInput, pa.ArrowInvalid, OverflowError, TypeError, UnicodeEncodeError) as error:
            valid_values[row] = None
            reasons.setdefault(row, truncate_reason(getattr(error, "what", f"{name}: {error}")))
    return _to_array(valid_values, dtype)


def _to_array(values: list[Any], dtype: DType) -> pa.Array:
    array = pa.array(values, pa.int64() if dtype == "time" else to_arrow(dtype))
    if dtype != "time":
        return array
    earliest, latest = pc.min_max(array).as_py().values()
    if earliest is not None and (earliest < _FIRST_TIME or latest > _LAST_TIME):
        raise pa.ArrowInvalid("a time is outside the years 1 to 9999")
    return array.cast(to_arrow("time"))


def _validate_value(name: str, value: Any, dtype: DType) -> Any:
    checked = validate_value(name, value, dtype)
    if dtype in ("time", "str"):
        _to_array([checked], dtype)
    elif checked and dtype in ("list<time>", "list<str>"):
        _to_array(checked, element_of(dtype))
    return checked


def truncate_reason(text: str) -> str:
    """Truncates a reason to the maximum length stored in a dead letter."""
    return text if len(text) <= _MAX_REASON_CHARS else f"{text[:_MAX_REASON_CHARS]}…"


def _micros(column: pa.Array) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.bool_]]:
    """A time column as µs (0 for null), and a mask of the values that are not null."""
    is_valid = np.asarray(column.is_valid().to_numpy(zero_copy_only=False))
    values = column.cast(pa.int64()).fill_null(0).to_numpy(zero_copy_only=False)
    return np.asarray(values), is_valid


def _available_times(
    declared: pa.Array, appended: npt.NDArray[np.int64], refused: npt.NDArray[np.bool_]
) -> pa.Array:
    """When each event became available: at its append. Refused events keep their own time."""
    append_times = pa.array(appended, pa.int64()).cast(to_arrow("time"))
    return pc.if_else(pa.array(refused), declared, append_times) if refused.any() else append_times
