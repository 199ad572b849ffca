"""Adds the values of previous events to a head's events.

An event's previous event may be in another partition, or further on in the same batch. Each head
therefore follows all partitions of its own source, up to and including the event's append time.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa

from tondo.features.algebra.bytes import BinaryReader
from tondo.features.algebra.view import Times, to_micros_array
from tondo.features.definitions.previous_columns import PreviousColumns
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.generation import HeadJoiner, JoinPositions
from tondo.features.stream.latest_events import (
    HiddenValues,
    LatestEvents,
    encoded_keys,
    nested_key,
    pack_values,
)
from tondo.features.stream.source_follower import Missed, SourceFollower
from tondo.features.stream.states import CheckpointChanges

OWN_ROLE = "previous()"
"""The name of a head's read position in its own source. No joined view can have it."""


class PreviousJoiner:
    """A ``HeadJoiner`` for ``previous()``. ``inner`` joins other views, if there are any."""

    def __init__(
        self,
        view: FeatureView,
        partition: int,
        checkpoint: Checkpoint,
        head_space: str,
        follower: SourceFollower,
        inner: HeadJoiner | None,
    ) -> None:
        self._view, self._partition = view, partition
        self._follower, self._inner = follower, inner
        self._latest_events = LatestEvents(view, checkpoint, head_space)
        inputs = (*PreviousColumns.from_view(view).inputs, *view.key_inputs)
        self._reads_joined_columns = not view.source.joined.keys().isdisjoint(inputs)
        # If a block ends within a batch, the results for the rest of the batch wait here.
        self._waiting_space = f"{self._latest_events.space}/waiting"
        self._waiting: dict[bytes, HiddenValues] = {
            key: BinaryReader(cell).value() for key, cell in checkpoint.scan(self._waiting_space)
        }
        self._saved_keys = set(self._waiting)

    def __call__(self, events: pa.Table) -> pa.Table:
        """Adds the hidden and joined columns to events, which must arrive in log order."""
        watermark, new_events = self._follower.reading.through, None
        if events.num_rows:
            new_events = self._follower.read_events_through(int(self._times(events)[-1]))
        if new_events is not None and self._reads_joined_columns:
            if self._times(new_events)[0] < watermark - 1:
                raise Missed(f"an event from source {self._view.source.name} appeared too late")
            events, new_events = self._join_together(events, new_events)
        elif self._inner is not None:
            events = self._inner(events)
        if new_events is not None:
            results = self._latest_events.advance(new_events)
            is_own = new_events.column(PARTITION_COLUMN).to_numpy() == self._partition
            own_results = (results[row] for row in np.flatnonzero(is_own).tolist())
            self._waiting.update(
                zip(self._waiting_keys(new_events.filter(is_own)), own_results, strict=True)
            )
        # The follower omits only an event whose first copy was quarantined after it had read it.
        default = self._latest_events.no_values()
        rows = [self._waiting.pop(key, default) for key in self._waiting_keys(events)]
        return self._latest_events.append_columns(events, rows)

    def read(self) -> JoinPositions:
        """Returns the read positions in the source's own log and in the joined logs."""
        return {OWN_ROLE: self._follower.reading, **(self._inner.read() if self._inner else {})}

    def changes(self) -> CheckpointChanges:
        """Returns the unsaved state changes, grouped by checkpoint space."""
        waiting = [
            (key, pack_values(self._waiting[key]) if key in self._waiting else None)
            for key in self._saved_keys ^ self._waiting.keys()
        ]
        return {
            self._waiting_space: waiting,
            **self._latest_events.changes(),
            **self._follower.changes(),
            **(self._inner.changes() if self._inner else {}),
        }

    def mark_saved(self) -> None:
        """Marks the pending changes as saved to the checkpoint."""
        self._saved_keys = set(self._waiting)
        self._latest_events.mark_saved()
        self._follower.mark_saved()
        if self._inner is not None:
            self._inner.mark_saved()

    def spaces(self) -> set[str]:
        """Returns the checkpoint spaces that the join uses."""
        return {*self.changes(), *(self._inner.spaces() if self._inner else ())}

    def _join_together(self, events: pa.Table, new_events: pa.Table) -> tuple[pa.Table, pa.Table]:
        """Joins both tables in one pass, because a joined view cannot go back in time."""
        assert self._inner is not None
        rows = pa.concat_tables([events, new_events], promote_options="permissive")
        order = np.argsort(self._times(rows), kind="stable")
        rows = self._inner(rows.take(order)).take(np.argsort(order))
        return rows[: events.num_rows], rows[events.num_rows :]

    def _times(self, events: pa.Table) -> Times:
        return to_micros_array(events.column(self._view.source.available_at))

    def _waiting_keys(self, events: pa.Table) -> Iterator[bytes]:
        offsets = events.column(OFFSET_COLUMN).to_numpy().tolist()
        for key, offset in zip(encoded_keys(self._view, events), offsets, strict=True):
            yield nested_key(key or b"", offset.to_bytes(8, "big"))
