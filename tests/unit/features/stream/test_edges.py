"""What must not freeze a key, mix two, or pass for silence."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.stream_processor import FIRST, NOW, Bench, bench
from tondo.features.durations import DAY
from tondo.features.errors import Unavailable
from tondo.features.values.keys import key_bytes

__all__ = ["bench"]

PARTS = st.lists(st.one_of(st.text("ab\0s", max_size=4), st.integers(-3, 300), st.booleans()),
                 min_size=1, max_size=3)  # fmt: skip


@given(PARTS, PARTS)
def test_no_two_keys_are_one(one: list[Any], other: list[Any]) -> None:
    """However the parts of a composite key are cut, and whatever their types."""
    same = [(type(part), part) for part in one] == [(type(part), part) for part in other]
    assert (key_bytes(one) == key_bytes(other)) == same


@pytest.mark.parametrize(
    ("ahead", "refused"),
    [
        ({"at": NOW + 9_000 * DAY}, 0),
        ({"known": NOW + 9_000 * DAY}, 1),
        ({"at": NOW + 9_000 * DAY, "known": NOW + 9_000 * DAY}, 1),
    ],
)
def test_a_row_from_the_future_freezes_no_key(
    bench: Bench, ahead: dict[str, int], refused: int
) -> None:
    """What comes after it counts at once, and is the last."""
    bench.publish(FIRST)
    bench.append({"id": "1", "x": 1.0})
    bench.append({"id": "2", "x": 666.0, **ahead})
    bench.append({"id": "3", "x": 3.0})
    bench.take_in()
    assert (bench.value(), bench.value(name="x")) == (2, 3.0)
    assert bench.processor.stats()["refused"] == refused
    assert bench.head().newest == bench.clock.now()


def test_a_log_that_is_away_is_no_silence(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither reading nor asking how much is left says that there is nothing."""
    bench.publish(FIRST)
    bench.append({"id": "1"})
    with monkeypatch.context() as patch:
        for name in ("read", "end"):
            patch.setattr(bench.log, name, away)
        with pytest.raises(Unavailable):
            bench.processor.step()
        with pytest.raises(Unavailable):
            bench.processor.backlog()
    assert bench.processor.backlog() == 1
    assert bench.processor.step() == 1
    assert bench.processor.backlog() == 0


def away(*given: Any) -> Any:
    """What a log says that does not answer."""
    raise Unavailable("nothing answers")
