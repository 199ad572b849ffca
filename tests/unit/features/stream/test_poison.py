"""Events that kill the process: tried a few times, then put aside, and the partition goes on."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.crashes import Crash
from tests.support.features.stream_poison import DEATHS, POISON, deadly, deaths, poison_merges
from tests.support.features.stream_processor import FIRST, NOW, OTHER, Bench, bench
from tondo.features.algebra.state import EntityState
from tondo.features.offline.ingest import REASON_COLUMN
from tondo.features.offline.lake import OFFSET_COLUMN
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.stream.attempts import MAX_CRASHES
from tondo.features.stream.checkpoint import DATA_FILE, replace_checkpoint

__all__ = ["bench"]


@pytest.mark.parametrize("error", [Crash, MemoryError])
def test_an_event_that_kills_is_put_aside(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, error: type[BaseException]
) -> None:
    """After a bounded number of deaths; all others count once, and the letter says why."""
    monkeypatch.setattr(EntityState, "dump", deadly(error))
    bench.publish(FIRST)
    bench.processor.flush()
    bench.append(*({"id": str(i), "x": POISON if i == 3 else 1.0} for i in range(7)))
    assert deaths(bench) == DEATHS
    assert (bench.value(), bench.head().offset) == (6, 7)
    stats = bench.processor.stats()
    assert (stats["accepted"], stats["malformed"], stats["quarantined"]) == (6, 1, 1)
    bench.append({"id": "7"})
    assert deaths(bench) == 0
    assert bench.again().land() == 7
    (letter,) = bench.lake.scan("lake.s_dead_letters").to_pylist()
    assert (letter[OFFSET_COLUMN], letter["x"]) == (3, POISON)
    assert "died 3 times in a row" in letter[REASON_COLUMN]


@pytest.mark.thorough
@given(st.lists(st.booleans(), min_size=1, max_size=8))
def test_however_many_kill(tmp_path_factory: pytest.TempPathFactory, which: list[bool]) -> None:
    """Each of them is put aside, and none of the others."""
    bench = Bench(tmp_path_factory.mktemp("poison"))
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(EntityState, "dump", deadly(Crash))
            bench.publish(FIRST)
            bench.processor.flush()
            bench.append(
                *({"id": str(i), "x": POISON if it else 1.0} for i, it in enumerate(which))
            )
            assert deaths(bench) <= 1 + sum(which) * MAX_CRASHES
            assert bench.processor.stats()["quarantined"] == sum(which)
            assert bench.value() == which.count(False)
    finally:
        bench.processor.close()


def test_a_process_that_dies_for_other_reasons_costs_no_event(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever kills the worker again and again, while events are taken in one by one or not."""
    monkeypatch.setattr(EntityState, "dump", deadly(Crash, limit=MAX_CRASHES))
    bench.publish(FIRST)
    bench.processor.flush()
    bench.append(*({"id": str(i), "x": POISON if i == 3 else 1.0} for i in range(7)))
    assert deaths(bench) == MAX_CRASHES
    assert (bench.value(), bench.processor.stats()["quarantined"]) == (7, 0)
    for _ in range(2 * DEATHS):
        bench.append({"id": f"more {bench.log.end(0)}"})
        bench.processor.step()
        with monkeypatch.context() as patch:
            patch.setattr(bench.store, "write_head", dies)
            with pytest.raises(Crash):
                bench.processor.flush()
        bench.again()
    assert deaths(bench) == 0
    assert (bench.value(), bench.processor.stats()["quarantined"]) == (7 + 2 * DEATHS, 0)


def dies(*given: Any) -> None:
    """Whatever was asked for."""
    raise Crash


def test_an_event_that_kills_a_later_view_is_left_out_of_it(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It was accepted long ago and stays so; the head has all others, in later versions too."""
    bench.append({"id": "1"}, {"id": "2", "x": POISON}, {"id": "3"})
    assert deaths(bench) == 0
    monkeypatch.setattr(EntityState, "dump", deadly(Crash))
    poison_merges(monkeypatch)
    bench.publish(FIRST)
    assert deaths(bench) <= 2 * DEATHS
    assert (bench.value(), bench.processor.stats()["accepted"]) == (2, 3)
    bench.publish(Version(view_id(bench.views[0]), 2, NOW, 1, 0))
    assert deaths(bench) == 0
    assert bench.value() == 2
    bench.views = [*bench.views, OTHER]
    bench.publish(Version(view_id(OTHER), 1, NOW, 1, 0))
    bench.again()
    assert bench.value(OTHER) == 3


def test_an_event_that_another_node_has_taken_in_is_no_culprit(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node that died of it comes back later with a snapshot from beyond: the event counts."""
    monkeypatch.setattr(EntityState, "dump", deadly(Crash, limit=DEATHS))
    bench.publish(FIRST)
    bench.processor.flush()
    bench.append({"id": "1"}, {"id": "2", "x": POISON}, {"id": "3"})
    here = bench.folder
    with pytest.raises(AssertionError, match="still dies"):
        deaths(bench, most=DEATHS)
    bench.checkpoint.close()
    bench.folder = here / "another node"
    bench.processor = bench._opened()
    assert deaths(bench) == 0
    assert bench.value() == 3
    bench.processor.close()
    replace_checkpoint(here / "checkpoint", bench.folder / "checkpoint" / DATA_FILE)
    bench.folder = here
    bench.processor = bench._opened()
    assert bench.processor.stats()["quarantined"] == 0
    assert bench.processor.land() == 3
