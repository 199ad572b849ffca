"""Many rows at once: a block has what each row would get by itself."""

from __future__ import annotations

from itertools import chain
from typing import Any

import numpy as np
import pytest

from tests.support.features.online_world import ASKED, COMPUTED, CUT, LIFE, OTHER, VIEW, World, plan
from tests.support.logged import logged
from tondo.features import col, ref
from tondo.features.durations import HOUR
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.serving.inputs.degradation import compute_degradation
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.model import RespondingVersion as Answering
from tondo.serving.models.model import ScoreResult
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.training.package.batch_inputs import compile_batch
from tondo.training.package.columns import compile_rows, matrix_columns

ROWS = [{"k": [*"aabcd", None][i % 6], "limit": None if i == 9 else i * 0.5} for i in range(300)]


@pytest.fixture
def world() -> World:
    """Two views that know a and b; nothing is known of c and d."""
    world = World()
    world.publish(Version(view_id(OTHER), 3, CUT, 1), [("a", 1.0, CUT - 5), ("b", 1.0, CUT - 9)])
    world.stream([("a", 4.0, CUT + 1), ("b", 2.5, CUT + 2)], 7, CUT + HOUR)
    return world


def read(world: World, *members: Any, **options: Any) -> tuple[Any, list[Any]]:
    """The answers for all rows together, and one by one, all cached."""
    reader = world.reader(*members, cache_us=LIFE, **options)
    q = [world.clock.now()] * len(ROWS)
    reader.read(ROWS, q)
    together = reader.read(ROWS, q)
    return together, [reader.read([row], q[:1])[0] for row in ROWS]


def test_many_rows_get_what_each_would_get(world: World) -> None:
    """Values, states and positions, of two views and the request; also of some of the rows."""
    together, alone = read(world, VIEW, COMPUTED, OTHER)
    assert isinstance(together, ServedBlock)
    assert [*together] == alone
    assert [*together[250:270]] == alone[250:270]
    assert [*together[298:400]] == alone[298:]
    states = sorted(chain(*together.states()))
    assert states == sorted(state for row in alone for state in row.states)
    assert {*states} == {"absent", "empty", "value"}


def test_only_substituted_rows_are_patched(world: World) -> None:
    """Request fields beside stored features, and values that are substituted."""
    together, alone = read(world, VIEW, ASKED)
    assert (len(together.patches), [*together]) == (0, alone)
    world.clock.advance(2 * LIFE)
    world.store.silent = True
    together, alone = read(world, VIEW, defaults={"spent:sum": 3})
    assert [*together] == alone
    assert together.values() == [row.values for row in alone]
    assert [*together.patches] == [n for n, row in enumerate(ROWS) if row["k"] is not None]
    assert together[0].substitutes[0] == "default"


def test_the_matrix_is_that_of_the_rows(world: World) -> None:
    """Copied numbers, some of them twice or not at all, and computed ones."""
    together, alone = read(world, VIEW, COMPUTED, OTHER)
    service = plan(VIEW, COMPUTED, OTHER)
    twice = {"b": col("other__n"), "a": ref("spent:last"), "c": col("other__n")}
    for chosen in (None, twice, twice | {"d": col("other__n") + 1}, {"e": col("computed__half")}):
        columns = matrix_columns(service, chosen)
        prepare = compile_rows(service, columns)
        expected = prepare([row.values for row in alone])
        found = compile_batch(service, columns, prepare)(together)
        np.testing.assert_array_equal(found, expected)


def test_the_log_has_the_same_rows(world: World) -> None:
    """Of a block as of a list of rows, also if a batch has both."""
    together, alone = read(world, VIEW, COMPUTED, OTHER)
    shape = request_shape(plan(VIEW, COMPUTED, OTHER))
    scores = [float(number) for number in range(len(ROWS))]
    entries = [
        PredictionEntry(
            "r", Answering("m", 1), shape, ROWS, 5, ScoreResult(scores, served, degradation), 9
        )
        for served in (together, ServedBlock.from_rows(alone))
        for degradation in [compute_degradation(shape.outputs, served)]
    ]
    first, second = map(logged, entries)
    assert first.num_rows == 300
    assert first.equals(second)
    assert logged(*entries, entries[0]).to_pylist() == 3 * first.to_pylist()
