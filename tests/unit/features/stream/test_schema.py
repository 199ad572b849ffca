"""A stream whose source or code has changed: taken over or refused, and never misread."""

from __future__ import annotations

import pytest

from tests.support.features.stream_processor import FIRST, SOURCE, Bench, bench
from tondo.features import Source
from tondo.features.algebra.state import EntityState
from tondo.features.errors import DefinitionError
from tondo.features.stream import checkpoint_metadata as memo
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.processor import StreamProcessor

__all__ = ["bench"]


@pytest.mark.parametrize(("name", "was", "now"), [("x", "float", "int"), ("known", "time", "int"),
                                                  ("x", "float", "time")])  # fmt: skip
def test_a_column_of_another_type_is_refused(bench: Bench, name: str, was: str, now: str) -> None:
    """Events from before would be misread; a column more, or less, is no harm."""
    bench.append({"id": "1"})
    assert bench.processor.step() == 1
    bench.processor.flush()
    bench.processor.close()
    columns = {**SOURCE.columns, "later": "time", name: now}
    changed = Source("t", table="lake.s", stream="s", event_time="at", available_at="later",
                     schema=columns)  # fmt: skip
    more = changed.with_schema({**columns, name: was})
    less = changed.with_schema({n: dtype for n, dtype in columns.items() if n != name})
    for source in (more, less):
        opened(bench, source).close()
    with (
        Checkpoint(bench.folder / "checkpoint") as checkpoint,
        pytest.raises(DefinitionError, match=f"stores column '{name}' as {was}"),
    ):
        processor_of(bench, changed, checkpoint)


def processor_of(bench: Bench, source: Source, checkpoint: Checkpoint) -> StreamProcessor:
    """A processor of the same stream as another source declares it."""
    return StreamProcessor(source, [], 0, log=bench.log, checkpoint=checkpoint, store=bench.store,
                           lake=bench.lake)  # fmt: skip


def opened(bench: Bench, source: Source) -> StreamProcessor:
    """The same at the bench's own checkpoint."""
    return processor_of(bench, source, Checkpoint(bench.folder / "checkpoint"))


def test_states_of_another_format_are_made_again(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """From the log: what another release wrote is not guessed at."""
    bench.publish(FIRST)
    bench.append({"id": "1"})
    bench.take_in()
    monkeypatch.setattr(memo, "FORMAT", memo.FORMAT + 1)
    monkeypatch.setattr(EntityState, "load", None)
    assert bench.again().stats()["accepted"] == 1
    monkeypatch.undo()
    bench.append({"id": "1"}, {"id": "2"})
    bench.take_in()
    assert bench.value() == 2
