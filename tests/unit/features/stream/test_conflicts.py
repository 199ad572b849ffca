"""Events that contradict an earlier one with their id become dead letters; repeats do not."""

from __future__ import annotations

import math
import random
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.features.stream_processor import NOW, Bench
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import REASON_COLUMN
from tondo.features.offline.lake import OFFSET_COLUMN
from tondo.features.stream import conflicts, landing


@pytest.mark.sampled
@pytest.mark.parametrize("originals", ["in the log", "removed from the log", "far apart"])
@pytest.mark.parametrize("seed", range(2))
def test_only_duplicates_that_differ_are_dead_letters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, originals: str, seed: int
) -> None:
    """Each lands once, across blocks and restarts, wherever its original has to be read."""
    monkeypatch.setattr(landing, "BLOCK", 7)
    if originals == "far apart":
        monkeypatch.setattr(conflicts, "_READ_EVENTS", 1)
        monkeypatch.setattr(conflicts, "_MAX_LOG_READS", 1)
    generator, bench = random.Random(seed), Bench(tmp_path)
    if seed:
        bench.lake = IcebergLake(tmp_path / "lake")
    first: dict[str, str] = {}
    expected, duplicates = [], 0
    for start in range(0, 90, 30):
        with monkeypatch.context() as patch:
            if originals == "removed from the log":
                bench.lose_before(start, patch)
            for offset in range(start, start + 30):
                event_id = str(generator.randrange(25))
                content = {
                    "x": generator.choice([math.nan] * 4 + [None, 2.0]),
                    "at": NOW - (generator.random() < 0.1),
                }
                duplicates += event_id in first
                if first.setdefault(event_id, repr(content)) != repr(content):
                    expected.append(offset)
                bench.append({"id": event_id, **content})
            bench.again().step()
            bench.processor.land()
    with closing(bench.again()) as processor:
        assert processor.land() == 0
        assert processor.stats()["duplicates"] == duplicates > len(expected) > 0
    letters = bench.lake.scan("lake.s_dead_letters")
    assert sorted(letters[OFFSET_COLUMN].to_pylist()) == expected
    assert set(letters[REASON_COLUMN].to_pylist()) == {
        "differs from the stored row with the same id"
    }
    assert bench.lake.describe("lake.s").rows == len(first)


def test_an_erased_original_is_not_compared(tmp_path: Path) -> None:
    """Its repeat must not bring the erased values back as a dead letter."""
    bench = Bench(tmp_path)
    with closing(bench.processor) as processor:
        bench.append({"id": "1", "at": NOW})
        processor.step()
        processor.land()
        bench.log.erase({0: [0]})
        bench.lake.erase("lake.s", ["id"], lambda rows: rows["id"].is_valid())
        bench.append({"id": "1", "at": NOW})
        processor.step()
        processor.land()
    assert bench.lake.tables() == ["lake.s"]
