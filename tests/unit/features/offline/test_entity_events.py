"""The events of one entity are those that count among all events."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from tests.support.features.materialize import SOURCE, VIEW, lake_of
from tests.support.features.staged_tail import KEYS, events
from tondo.features import Entity
from tondo.features.algebra.view import valid_events
from tondo.features.online.loading.full_load import chunks_before_cut
from tondo.features.online.materialize import entity_events

CUT = 80_000


@pytest.mark.sampled
@pytest.mark.parametrize("event_id", ["id", None, ("id", "k")])
def test_other_entities_are_looked_at_only_for_its_ids(event_id: Any) -> None:
    """An id that another entity had first does not count again."""
    source = replace(SOURCE, event_id=event_id)
    view, lake = replace(VIEW, source=source), lake_of(*events(2_000))
    snapshot = lake.describe(source.table).snapshot or 0
    whole = valid_events(pa.concat_tables(chunks_before_cut(view, lake, snapshot, CUT)), source)
    for key in KEYS[:60]:
        found = entity_events(view, lake, snapshot, CUT, [key])
        expected = whole.filter(pc.fill_null(pc.equal(whole.column("k"), key or ""), False))
        assert found.num_rows == expected.num_rows
        order = [(name, "ascending") for name in whole.column_names]
        assert found.sort_by(order).equals(expected.sort_by(order))


def test_a_key_of_several_parts_is_compared_as_a_whole() -> None:
    """With one part that is null, there are no events."""
    entity = Entity("pair", key=("k", "id"), type=(str, str))
    view = replace(VIEW, entity=entity, source=replace(SOURCE, event_id=None))
    lake = lake_of(*events(2_000))
    snapshot = lake.describe(SOURCE.table).snapshot or 0
    (first, *_) = [row for row in lake.scan(SOURCE.table).to_pylist() if row["k"] and row["id"]]
    found = entity_events(view, lake, snapshot, 200_000, [first["k"], first["id"]])
    assert {(row["k"], row["id"]) for row in found.to_pylist()} <= {(first["k"], first["id"])}
    assert entity_events(view, lake, snapshot, 200_000, [first["k"], None]).num_rows == 0
