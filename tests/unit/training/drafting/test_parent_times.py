"""Rows without a time take that of the event that they belong to."""

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.prepare_script import check_prepare_script
from tests.support.training.drafting.structure import ROWS, days, draft, random
from tondo.app.errors import BadInput

__all__ = ["draft", "random"]


def shop(random):
    orders = {
        "order_id": random.permutation(300),
        "customer_id": random.integers(0, 40, 300),
        "ordered_at": days(random.uniform(0, 200, 300)),
        "rush": random.integers(0, 2, 300),
    }
    lines = {"order_id": random.integers(0, 300, ROWS), "price": random.random(ROWS)}
    customers = {"customer_id": range(40), "joined_at": days(random.uniform(-90, -1, 40))}
    lines["y"] = random.random(ROWS)
    return {"lines": lines, "orders": orders, "customers": customers}


@pytest.mark.sampled
@pytest.mark.parametrize("option", ["", "orders.ordered_at", "ordered_at"])
def test_lines_get_the_time_and_the_customer_of_their_order(draft, random, option):
    tables = shop(random)
    project = draft(tables, time=option)
    expected = pd.DataFrame(tables["lines"]).merge(pd.DataFrame(tables["orders"]), how="left")
    stored = pd.read_parquet(project.folder / "data/lines.parquet")
    assert stored.ordered_at.tolist() == expected.ordered_at.tolist()
    assert stored.customer_id.tolist() == expected.customer_id.tolist()
    assert project.split.startswith("RollingSplit")
    assert "earlier y by customer_id," in project.report.summary["History"]
    assert (project.reads("rush"), project.reads("joined_at")) == (True, True)
    assert "Left out: orders.customer_id, because lines has the same values" in project.said
    assert "lines" in check_prepare_script(project.folder)
    joined = project.load().join(stored, "y_inputs", time="ordered_at").to_pandas()
    assert joined.order_facts__rush.tolist() == expected.rush.tolist()


def test_a_parent_may_have_its_time_in_parts(draft, random):
    tables = shop(random)
    times = tables["orders"].pop("ordered_at")
    tables["orders"] |= {"year": times.year, "month": times.month, "day": times.day}
    stored = pd.read_parquet(draft(tables).folder / "data/lines.parquet")
    dates = pd.Series(times.floor("D"), tables["orders"]["order_id"])
    assert stored.event_time.tolist() == dates[stored.order_id].tolist()


def test_the_signup_of_a_customer_is_not_the_time_of_a_row(draft, random):
    """Unless the user says so."""
    tables = shop(random)
    tables["lines"]["customer_id"] = np.arange(ROWS) % 40
    del tables["orders"]
    assert draft(tables).split.startswith("RandomSplit")
    assert draft(tables, time="customers.joined_at").split.startswith("RollingSplit")
    assert draft(shop(random), time="none").split.startswith("RandomSplit")


def test_a_later_event_of_each_row_is_not_its_time(draft, random):
    orders = {"order_id": range(ROWS), "price": random.random(ROWS), "y": random.random(ROWS)}
    shipments = {"order_id": range(ROWS), "shipped_at": days(range(ROWS)), "kg": range(ROWS)}
    assert draft({"orders": orders, "shipments": shipments}).split.startswith("RandomSplit")


def test_the_time_of_a_table_with_several_rows_for_each_is_refused(draft, random):
    tables = shop(random)
    tables["lines"]["customer_id"] = tables["lines"].pop("order_id") % 40
    with pytest.raises(BadInput, match="do not each refer to one row of orders"):
        draft(tables, time="orders.ordered_at")
