"""The metadata of a partition that the checkpoint saves with the states, as JSON."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field

import orjson

from tondo.features.algebra.state import FORMAT
from tondo.features.definitions.sources import Source
from tondo.features.errors import DefinitionError
from tondo.features.stream.attempts import Attempt
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.generation import Progress
from tondo.features.stream.landing import Landed
from tondo.features.stream.screen import OUTCOMES, Block
from tondo.features.values.dtypes import DType

QUARANTINE, LEFT_OUT = "quarantine", "left out"
_COUNTS, _GENERATIONS, _LANDED = "counts", "generations", "landed"
_COLUMNS, _FORMAT = "columns", "format"
_BYTES = 8


@dataclass(slots=True)
class Tally:
    """The outcomes of the events before ``offset``; ``newest`` is when the last was appended."""

    offset: int
    outcomes: dict[str, int] = field(default_factory=lambda: dict.fromkeys(OUTCOMES, 0))
    newest: int | None = None
    rejected_after_copy: int = 0

    def add(self, block: Block) -> None:
        """Counts the next events."""
        for outcome, count in block.counts().items():
            self.outcomes[outcome] += count
        self.rejected_after_copy += block.rejected_after_copy
        self.offset, self.newest = block.end, block.newest

    @property
    def read(self) -> int:
        """The number of events."""
        return sum(self.outcomes.values())


def saved_tally(checkpoint: Checkpoint, first: int) -> Tally:
    """The tally in the checkpoint; a new one begins at ``first``."""
    raw = checkpoint.meta(_COUNTS)
    if raw is None:
        return Tally(first)
    counts = orjson.loads(raw)
    outcomes = dict.fromkeys(OUTCOMES, 0) | counts["outcomes"]
    return Tally(
        checkpoint.offset(), outcomes, counts["newest"], counts.get("rejected_after_copy", 0)
    )


def saved_progress(checkpoint: Checkpoint) -> list[Progress]:
    """The generations in the checkpoint; none if their states have another format.

    They are then built from the log again.
    """
    raw, form = checkpoint.meta(_GENERATIONS), checkpoint.meta(_FORMAT)
    if raw is None or form not in (None, str(FORMAT).encode()):
        return []
    return [Progress.of(data) for data in orjson.loads(raw)]


def check_columns(checkpoint: Checkpoint, source: Source) -> None:
    """Raises DefinitionError if a column has another type than when the stream was read before.

    Times and integers look the same in a log, so earlier events would be misread.
    """
    for name, dtype in _saved_columns(checkpoint).items():
        if source.columns.get(name, dtype) != dtype:
            raise DefinitionError(
                f"the stream {source.stream!r} has {name!r} as {dtype}, "
                f"but source {source.name!r} now declares {source.columns[name]}",
                "Give the source another name and table, which reads the topic from its start."
                if source.topic
                else "Give the column another name, or the source another stream and table.",
            )


def _saved_columns(checkpoint: Checkpoint) -> dict[str, DType]:
    columns: dict[str, DType] = orjson.loads(checkpoint.meta(_COLUMNS) or b"{}")
    return columns


def columns_meta(checkpoint: Checkpoint, source: Source) -> dict[str, bytes]:
    """The types of all columns with which the stream was ever read, and the format of states."""
    columns = {**_saved_columns(checkpoint), **source.columns}
    return {_COLUMNS: orjson.dumps(columns), _FORMAT: str(FORMAT).encode()}


def saved_landed(checkpoint: Checkpoint, first: int) -> Landed:
    """How far landing has come; with a new checkpoint it begins at ``first``, like all reading."""
    raw = checkpoint.meta(_LANDED)
    if raw is not None:
        return Landed(**orjson.loads(raw))
    return Landed(first, first) if checkpoint.meta(_COUNTS) is None else Landed()


def saved_quarantine(checkpoint: Checkpoint) -> dict[int, str]:
    """Events that could not be computed, by offset, with their reasons."""
    reasons = checkpoint.scan(QUARANTINE)
    return {int.from_bytes(offset, "big"): reason.decode() for offset, reason in reasons}


def quarantine_changes(reasons: Mapping[int, str]) -> list[tuple[bytes, bytes]]:
    """Quarantined events as the checkpoint stores them."""
    return [(offset.to_bytes(_BYTES, "big"), text.encode()) for offset, text in reasons.items()]


def saved_left_out(checkpoint: Checkpoint, view: str) -> frozenset[int]:
    """Accepted events that a view's heads leave out, because computing them kills the process."""
    keys = (key.rpartition(b"/") for key, _ in checkpoint.scan(LEFT_OUT))
    return frozenset(int(offset) for name, _, offset in keys if name == view.encode())


def sentenced(attempt: Attempt) -> dict[str, list[tuple[bytes, bytes]]]:
    """The changes that quarantine the event to blame, or leave it out of one view's heads."""
    if attempt.view:
        return {LEFT_OUT: [(f"{attempt.view}/{attempt.offset}".encode(), b"")]}
    return {QUARANTINE: quarantine_changes({attempt.offset: attempt.sentence})}


def flush_meta(tally: Tally, progress: Iterable[Progress]) -> dict[str, bytes]:
    """The metadata that a flush saves."""
    counts = {"outcomes": tally.outcomes, "newest": tally.newest}
    if tally.rejected_after_copy:
        counts["rejected_after_copy"] = tally.rejected_after_copy
    generations = [one.to_data() for one in progress]
    return {_COUNTS: orjson.dumps(counts), _GENERATIONS: orjson.dumps(generations)}


def landed_meta(landed: Landed) -> dict[str, bytes]:
    """The metadata that a landing saves."""
    return {_LANDED: orjson.dumps(asdict(landed))}
