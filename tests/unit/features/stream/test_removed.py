"""Events that retention has removed from the log still count in heads that are made anew."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.features.stream_processor import NOW, VIEW, Bench, bench
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id

__all__ = ["bench"]


@pytest.mark.parametrize(("third", "events"), [({"at": None}, 4), ({}, 5)])
def test_a_head_has_what_retention_removed(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, third: dict[str, Any], events: int
) -> None:
    """Without a checkpoint and half of the log: the lake has the rest, each event once.

    Whether it has dead letters or not.
    """
    bench.append({"id": "1"}, {"id": "2", "x": 4.0})
    bench.append({"id": "2"}, {"id": "3", **third}, {"id": "4"})
    bench.processor.step()
    bench.processor.land()
    bench.append({"id": "5"})
    bench.lose_before(3, monkeypatch)
    bench.publish(Version(view_id(VIEW), 1, NOW + 1, 1, 0))
    bench.folder /= "another node"
    assert bench.again().catch_up(6, 0) == 6
    assert bench.value() == events
    assert bench.processor.land() == 1
