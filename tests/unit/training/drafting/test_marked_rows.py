"""Deleted rows and expired versions do not count."""

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.doubts import make_orders, run_init
from tests.support.training.drafting.prepare_script import check_prepare_script
from tests.support.training.drafting.structure import ROWS, days, draft, loans, random
from tests.support.training.drafting.versions import joined, versions

__all__ = ["draft", "random"]


def comments(random):
    times = days(random.uniform(0, 240, 2_000))
    readers = random.integers(0, 60, 2_000)
    return pd.DataFrame({"reader_id": readers, "at": times, "stars": random.random(2_000)})


@pytest.mark.sampled
@pytest.mark.parametrize("column", ["is_deleted", "deleted", "deleted_at"])
def test_deleted_events_are_dropped_unless_the_mark_is_kept(draft, random, column):
    rows, is_deleted = comments(random), random.random(2_000) < 0.2
    rows[column] = {
        "is_deleted": is_deleted.astype(int),
        "deleted": np.where(is_deleted, "Y", "N"),
        "deleted_at": (rows["at"] + pd.Timedelta(days=2)).where(is_deleted),
    }[column]
    tables = {"loans": loans(random, reader_id=np.arange(ROWS) % 60), "comments": rows}
    project = draft(tables)
    stored = pd.read_parquet(project.folder / "data/comments.parquet")
    np.testing.assert_allclose(stored.stars, rows.stars[~is_deleted])
    assert check_prepare_script(project.folder) == {"comments"}
    assert f"add --keep comments.{column}" in project.said
    assert (draft(tables, keep=f"comments.{column}").folder / "data/comments.csv").exists()


def test_rows_that_are_deleted_because_of_the_outcome_still_count(draft, random):
    """Their absence would reveal it."""
    main = pd.DataFrame(loans(random, reader_id=np.arange(ROWS) % 450))
    holds = main[["reader_id"]].assign(
        at=main.lent_at - pd.Timedelta(days=1),
        deleted_at=(main.lent_at + pd.Timedelta(days=1)).where(main.y),
    )
    assert (draft({"loans": main, "holds": holds}).folder / "data/holds.csv").exists()


def test_only_the_current_row_of_a_list_without_times_is_read(draft, random):
    fees = random.random(120)
    plans = {"reader_id": np.arange(120) // 2, "is_current": np.arange(120) % 2, "fee": fees}
    main = pd.DataFrame(loans(random, reader_id=np.arange(ROWS) % 60))
    store = draft({"loans": main, "plans": plans}).load()
    features = store.join(main, "y_inputs", time="lent_at").to_pandas()
    np.testing.assert_allclose(features.reader_facts__fee, fees[1::2][main.reader_id])


@pytest.mark.parametrize("next_start", [None, "2020-06-30"])
def test_a_version_ends_when_it_expires(tmp_path, next_start):
    """Its last date is included, unless other versions start on the dates at which some end."""
    orders, plans = make_orders(), versions("2019", "2020-06-30")
    orders.loc[300, "ordered_at"] = pd.Timestamp("2020-06-30 15:00")
    orders.loc[300, "customer_id"] = plans.dropna().customer_id.iloc[-1]
    expected = orders.customer_id.map(plans.set_index("customer_id").discount)
    expected[orders.ordered_at >= (next_start or "2020-07-01")] = np.nan
    if next_start:
        plans = pd.concat([plans, versions(next_start, "2099").assign(discount=0.25)[:1]])
        expected[(orders.ordered_at > next_start) & (orders.customer_id == 1)] = 0.25
    run_init(tmp_path, orders=orders, plans=plans)
    actual = joined(tmp_path, orders, "ordered_at").customer_facts__discount
    np.testing.assert_array_equal(actual, expected)
