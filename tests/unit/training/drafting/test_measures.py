"""The statistics of a draft, against plain Python."""

from pathlib import Path
from random import Random

import numpy as np
import pyarrow as pa
import pytest

from tondo.training.drafting.profile.measures import count_keys, has_last_row, is_unique
from tondo.training.drafting.profile.prior_events import PriorEvents
from tondo.training.drafting.read.time_columns import placeholder_mask
from tondo.training.drafting.tables import DraftColumn, Table

TYPES = {"str": pa.string(), "int": pa.int64(), "time": pa.timestamp("us", "UTC")}


def random_table(random):
    count, size = random.randint(0, 40), random.choice([2, 6, 500])
    rows = [
        {kind: random.choice([None, *random.choices(range(size), k=9)]) for kind in TYPES}
        for _ in range(count)
    ]
    columns = {
        kind: DraftColumn(kind, kind, pa.array([row[kind] for row in rows], pa.int64()).cast(type))
        for kind, type in TYPES.items()
    }
    return rows, Table("t", Path("t"), columns)


@pytest.mark.parametrize("seed", range(30))
def test_keys_are_counted_without_those_that_have_a_null(seed):
    rows, table = random_table(Random(seed))
    for names in (["str"], ["int"], ["time"], ["str", "time"], ["int", "str", "time"]):
        keys = [key for row in rows if None not in (key := tuple(map(row.get, names)))]
        assert count_keys(table, names) == len(set(keys))
        assert is_unique(table, names) == (len(set(keys)) == len(keys))
        assert has_last_row(table, names[:-1], names[-1]) == (len(set(keys)) >= 0.9 * len(keys))


@pytest.mark.parametrize("seed", range(30))
def test_prior_events_are_the_earlier_ones_of_the_same_key(seed):
    random = Random(seed)
    rows, table = random_table(random)
    events, other = random_table(random) if seed % 2 else (rows, table)
    (keys, times), (event_keys, event_times) = (t.select(["str", "time"]) for t in (table, other))
    expected = [
        sum(
            None not in (row["str"], row["time"], event["time"])
            and event["str"] == row["str"]
            and event["time"] < row["time"]
            for event in events
        )
        for row in rows
    ]
    assert PriorEvents([keys], times.floats, [event_keys], event_times).count().tolist() == expected


def test_placeholders_are_told_from_real_times():
    placeholders = [0, -1, 10101, 29991231, 99991231, 999999, 253402300799, 253402300799999]
    times = [1, 99999, 20250131, 21001231, 1735689600, 253403000000, None]
    mask = placeholder_mask(pa.array(placeholders + times))
    assert np.flatnonzero(mask).tolist() == [*range(len(placeholders))]
