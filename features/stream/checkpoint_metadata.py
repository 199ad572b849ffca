"""Partition metadata, stored as JSON in the checkpoint alongside the entity states."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field

import orjson

from tondo.features.algebra.cells import FORMAT
from tondo.features.definitions.sources import Source
from tondo.features.errors import DefinitionError
from tondo.features.stream.attempts import Attempt
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.classifier import OUTCOMES, EventBlock
from tondo.features.stream.generation import GenerationProgress
from tondo.features.stream.landing import LandingProgress
from tondo.features.values.dtypes import DType

QUARANTINE_SPACE, SKIPPED_SPACE = "quarantine", "left out"
_COUNTS_KEY, _GENERATIONS_KEY, _LANDED_KEY = "counts", "generations", "landed"
_COLUMNS_KEY, _FORMAT_KEY = "columns", "format"
_OFFSET_BYTES = 8


@dataclass(slots=True)
class OutcomeCounts:
    """Outcome counts for the events before ``offset``. ``newest`` is the last append time."""

    offset: int
    outcomes: dict[str, int] = field(default_factory=lambda: dict.fromkeys(OUTCOMES, 0))
    newest: int | None = None
    rejected_after_copy: int = 0

    def add(self, block: EventBlock) -> None:
        """Adds a block's outcomes to the counts and advances the offset."""
        for outcome, count in block.counts().items():
            self.outcomes[outcome] += count
        self.rejected_after_copy += block.rejected_feed_row_count
        self.offset, self.newest = block.end, block.newest

    @property
    def read(self) -> int:
        """The total number of events read."""
        return sum(self.outcomes.values())


def load_outcome_counts(checkpoint: Checkpoint, start_offset: int) -> OutcomeCounts:
    """Loads outcome counts from a checkpoint, defaulting to zero at ``start_offset``."""
    raw_json = checkpoint.get_metadata(_COUNTS_KEY)
    if raw_json is None:
        return OutcomeCounts(start_offset)
    counts = orjson.loads(raw_json)
    outcomes = dict.fromkeys(OUTCOMES, 0) | counts["outcomes"]
    return OutcomeCounts(
        checkpoint.offset(), outcomes, counts["newest"], counts.get("rejected_after_copy", 0)
    )


def load_progress(checkpoint: Checkpoint) -> list[GenerationProgress]:
    """Loads each generation's progress from the checkpoint.

    Returns an empty list if the state format has changed, which triggers a rebuild from the log.
    """
    raw_json, state_format = (
        checkpoint.get_metadata(_GENERATIONS_KEY),
        checkpoint.get_metadata(_FORMAT_KEY),
    )
    if raw_json is None or state_format not in (None, str(FORMAT).encode()):
        return []
    return [GenerationProgress.from_data(data) for data in orjson.loads(raw_json)]


def check_columns(checkpoint: Checkpoint, source: Source) -> None:
    """Raises DefinitionError if a column's type has changed since the stream was last read.

    The log encodes timestamps as integers, so earlier events would be misread.
    """
    for name, dtype in _load_column_types(checkpoint).items():
        if source.columns.get(name, dtype) != dtype:
            raise DefinitionError(
                f"stream {source.stream!r} stores column {name!r} as {dtype}, "
                f"but source {source.name!r} now declares {source.columns[name]}",
                "Use a new source name and table to read the topic again from the start."
                if source.topic
                else "Rename the column, or use a new stream and table for the source.",
            )


def _load_column_types(checkpoint: Checkpoint) -> dict[str, DType]:
    columns: dict[str, DType] = orjson.loads(checkpoint.get_metadata(_COLUMNS_KEY) or b"{}")
    return columns


def encode_column_metadata(checkpoint: Checkpoint, source: Source) -> dict[str, bytes]:
    """Encodes the state format and all past and present column types as checkpoint metadata."""
    columns = {**_load_column_types(checkpoint), **source.columns}
    return {_COLUMNS_KEY: orjson.dumps(columns), _FORMAT_KEY: str(FORMAT).encode()}


def load_landing_progress(checkpoint: Checkpoint, start_offset: int) -> LandingProgress:
    """Loads the lake write progress. A new checkpoint starts at ``start_offset``."""
    raw_json = checkpoint.get_metadata(_LANDED_KEY)
    if raw_json is not None:
        return LandingProgress(**orjson.loads(raw_json))
    return (
        LandingProgress(start_offset, start_offset)
        if checkpoint.get_metadata(_COUNTS_KEY) is None
        else LandingProgress()
    )


def load_quarantine(checkpoint: Checkpoint) -> dict[int, str]:
    """Loads the reason for each quarantined event, by offset."""
    reasons = checkpoint.scan(QUARANTINE_SPACE)
    return {int.from_bytes(offset, "big"): reason.decode() for offset, reason in reasons}


def quarantine_changes(reasons: Mapping[int, str]) -> list[tuple[bytes, bytes]]:
    """Encodes quarantined events for the checkpoint."""
    return [
        (offset.to_bytes(_OFFSET_BYTES, "big"), text.encode()) for offset, text in reasons.items()
    ]


def load_skipped_offsets(checkpoint: Checkpoint, view: str) -> frozenset[int]:
    """Loads the offsets of events that a view's heads skip because they crash the process."""
    keys = (key.rpartition(b"/") for key, _ in checkpoint.scan(SKIPPED_SPACE))
    return frozenset(int(offset) for name, _, offset in keys if name == view.encode())


def poison_event_changes(attempt: Attempt) -> dict[str, list[tuple[bytes, bytes]]]:
    """Builds checkpoint updates that quarantine a poison event, or skip it for a single view."""
    if attempt.view:
        return {SKIPPED_SPACE: [(f"{attempt.view}/{attempt.offset}".encode(), b"")]}
    return {QUARANTINE_SPACE: quarantine_changes({attempt.offset: attempt.skip_reason})}


def encode_flush_metadata(
    outcome_counts: OutcomeCounts, progress: Iterable[GenerationProgress]
) -> dict[str, bytes]:
    """Encodes the outcome counts and generation progress as checkpoint metadata."""
    counts = {"outcomes": outcome_counts.outcomes, "newest": outcome_counts.newest}
    if outcome_counts.rejected_after_copy:
        counts["rejected_after_copy"] = outcome_counts.rejected_after_copy
    generations = [generation.to_data() for generation in progress]
    return {_COUNTS_KEY: orjson.dumps(counts), _GENERATIONS_KEY: orjson.dumps(generations)}


def encode_landing_metadata(progress: LandingProgress) -> dict[str, bytes]:
    """Encodes the lake write progress as checkpoint metadata."""
    return {_LANDED_KEY: orjson.dumps(asdict(progress))}
