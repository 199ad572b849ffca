"""A split gives every row one part, and rows that cannot be learnt from are refused early."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime

import numpy as np
import pyarrow as pa
import pytest

from tests.support.training.learnable_flights import flights_frame, flights_model
from tests.unit.conftest import create_table
from tondo.features import days
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.retrieval.splits import select_split
from tondo.training import RandomSplit, RollingSplit, Spine
from tondo.training.dataset import split_rows
from tondo.training.rows.learnable_rows import check_rows, with_fixed_split
from tondo.training.rows.sampling import sample_fraction, sample_spine
from tondo.training.rows.spine import LABEL

JULY = datetime(2013, 7, 1, tzinfo=UTC)


def test_a_rolling_split_ends_with_the_newest_row() -> None:
    """Its periods lie back to back up to the newest labelled row, or up to a given end."""
    split = RollingSplit(train=days(60), validate=days(30), test=days(10))
    table = pa.table(
        {
            "departed_at": pa.array([3, 1, 9], pa.timestamp("us", tz="UTC")),
            "arr_delay": [20.0, 10.0, None],
        }
    )
    lake = MemoryLake()
    create_table(lake, "lake.flights", table)
    model = flights_model(split=split, spine=Spine("lake.flights", "departed_at", "arr_delay"))
    fixed = with_fixed_split(model, lake)
    assert fixed.split.bounds()["test"] == (4 - days(10), 4)
    assert fixed.split.bounds()["train"] == (4 - days(100), 4 - days(40))
    assert model.with_settings(fixed.settings()).split.bounds() == fixed.split.bounds()
    ending = model.with_settings({"test_until": JULY})
    assert ending.split.bounds()["test"][1] == int(JULY.timestamp()) * 1_000_000
    with pytest.raises(DefinitionError, match="rolling split"):
        model.split.bounds()


def test_a_random_split_keeps_entities_whole() -> None:
    """No entity is in two parts, its part outlives new rows, and another seed draws anew."""
    customers = pa.table({"customer": np.arange(3_000) % 1_000, "at": np.arange(3_000)})
    split = RandomSplit("customer", validate=0.2, test=0.2)

    def parts(split: RandomSplit, rows: pa.Table) -> list[set[int]]:
        bounds = split.bounds().values()
        return [set(select_split(rows, "at", bound)["customer"].to_pylist()) for bound in bounds]

    drawn = parts(split, customers)
    assert sum(map(len, drawn)) == len(set.union(*drawn)) == 1_000
    assert 150 < len(drawn[2]) < 250
    assert parts(split, customers.slice(0, 1_000)) == drawn
    assert parts(replace(split, seed=1), customers) != drawn


@pytest.mark.parametrize(
    "wrong",
    [
        lambda: RandomSplit(()),
        lambda: RandomSplit("id", test=0),
        lambda: RandomSplit("id", validate=0.5, test=0.5),
        lambda: RollingSplit(365, 30, 0),
        lambda: flights_model(split=RandomSplit("id")).with_settings({"train_until": JULY}),
    ],
)
def test_a_split_without_rows_is_refused(wrong: Callable[[], object]) -> None:
    """Parts without rows, and ends that mean nothing, fail when they are written."""
    with pytest.raises(DefinitionError):
        wrong()


@pytest.mark.parametrize(
    ("label", "what"),
    [
        ([1.0] * 100, "all 60 training rows have the label 1"),
        ([0.0, np.inf] * 50, "30 labels in the train split are infinite"),
    ],
)
def test_rows_that_teach_nothing_are_refused(label: list[float], what: str) -> None:
    """One value for all rows, or an infinite label, is an error before features are joined."""
    frame = flights_frame(100)
    spine = frame.set_column(frame.column_names.index(LABEL), LABEL, pa.array(label))
    with pytest.raises(BadInput, match=what):
        check_rows(flights_model(100), spine)
    check_rows(flights_model(100), frame)
    with pytest.raises(BadInput, match="the test period has no labeled rows"):
        check_rows(flights_model(100), frame.slice(0, 75))


@pytest.mark.parametrize(("sample", "sizes"), [("50%", [300, 100, 100]), ("100", [100] * 3)])
def test_a_sample_has_a_share_of_every_part(sample: str, sizes: list[int]) -> None:
    """Every part keeps its share, but at least 100 rows, in their order; and always the same."""
    model, rows = flights_model(1_000), flights_frame(1_000)
    chosen = sample_spine(model, rows, sample)
    assert [part.num_rows for part in split_rows(model, chosen).values()] == sizes
    assert chosen["departed_at"].to_pylist() == sorted(chosen["departed_at"].to_pylist())
    assert chosen == sample_spine(model, rows, sample)


def test_a_sample_keeps_entities_whole() -> None:
    """If the split keeps the rows of an entity together, the sample has all of them or none."""
    card = pa.array(np.arange(6_000) % 300)
    rows = flights_frame(6_000).append_column("card", card)
    chosen = sample_spine(flights_model(split=RandomSplit("card")), rows, "10%")
    counts = chosen["card"].combine_chunks().value_counts().field("counts").to_pylist()
    assert set(counts) == {20}
    assert 500 <= chosen.num_rows <= 800


@pytest.mark.parametrize("sample", ["", "0", "101%", "few", "-1%", "nan"])
def test_what_is_no_sample_is_refused(sample: str) -> None:
    """Other text is an error that shows how to write one."""
    with pytest.raises(BadInput, match="1%"):
        sample_fraction(sample, 1_000)
