"""The boundary between a hybrid source's external table and its stream, and where it is stored.

It is a mark of the lake table that has the streamed events, so one snapshot id pins both sides.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import orjson

from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY
from tondo.features.errors import NotFound
from tondo.features.offline.lake import MARK_PREFIX, Lake, snapshot_not_found_error
from tondo.features.offline.tables.maintenance import EXPIRED
from tondo.features.values.timestamps import from_epoch_micros

START = -719_162 * DAY
"""The start of the year 1 (UTC µs), which is the boundary of an empty table."""
OVERLAP = 7 * DAY
"""How far before the boundary streamed events are kept, and compared with the table."""
_MAX_MOVES = 50


@dataclass(frozen=True, slots=True)
class Boundary:
    """Events before ``time`` come from the external ``snapshot``, and the others from the stream.

    Attributes:
        time: An event time, in UTC µs.
        bookmark: The external table's bookmark for the snapshot.
        hole: The start of a recent period that the table lacks although it has later ones.
        longest_pause: The longest time (µs) between the table's recent events.
        recorded_at: When the table was read, in UTC µs.
        moves: The ``recorded_at`` and ``time`` of the first boundary and of the recent ones.
    """

    time: int
    snapshot: int
    bookmark: str
    hole: int | None = field(default=None, compare=False)
    longest_pause: int = field(default=0, compare=False)
    recorded_at: int = field(default=0, compare=False)
    moves: Sequence[Sequence[int]] = field(default=(), compare=False, repr=False)

    def after(self, previous: Boundary | None) -> Boundary:
        """Returns this boundary with the moves that led to it."""
        moves = [*(previous.moves or [(previous.recorded_at, previous.time)])] if previous else []
        if not moves or moves[-1][1] != self.time:
            moves.append((self.recorded_at, self.time))
        # By then, expiry has used the older ones.
        recent = [move for move in moves[1:] if move[0] >= self.recorded_at - 2 * OVERLAP]
        return replace(self, moves=[moves[0], *recent[-_MAX_MOVES:]])


def boundary_key(source: Source) -> str:
    """Returns the mark's name. Earlier definitions that are still read have marks of their own."""
    options = to_data(source.at), source.event_time, source.available_at, source.boundary
    digest = hashlib.sha256(to_canonical_json([*options, source.times, source.dates])).hexdigest()
    return f"{MARK_PREFIX}boundary.{digest[:12]}"


def parse_boundary(text: str | None) -> Boundary | None:
    """Reads the value of a mark."""
    return Boundary(**orjson.loads(text)) if text else None


def read_boundary(lake: Lake, source: Source, snapshot: int) -> Boundary:
    """Returns the boundary at a snapshot of the source's lake table. Raises NotFound."""
    boundary = parse_boundary(lake.summary(source.table, snapshot).get(boundary_key(source)))
    if all(each.id != snapshot for each in lake.history(source.table).snapshots):
        raise snapshot_not_found_error(source.table, snapshot)
    if boundary is None:
        raise NotFound(
            f"source {source.name!r} had not read {source.at} at that time",
            "Specify a later timestamp.",
        )
    return boundary


def streamed_from(lake: Lake, source: Source, snapshot: int | None = None) -> int:
    """Returns the event time (UTC µs) from which no streamed event has been deleted."""
    return int(lake.summary(source.table, snapshot).get(EXPIRED) or START)


def format_minute(time: int) -> str:
    """Formats a time (UTC µs) for messages."""
    return f"{from_epoch_micros(time):%Y-%m-%dT%H:%MZ}"
