"""``init`` names the periods that a table or a column does not cover."""

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.doubts import make_orders, run_init
from tests.support.app.starter.versions import versions
from tondo.app.errors import BadInput


@pytest.mark.sampled
@pytest.mark.parametrize("months", [(), (1, 2), (6,), (11, 12)])
@pytest.mark.parametrize("seed", range(2))
def test_missing_months_are_named(tmp_path, months, seed):
    """Weekends and scattered blanks are no holes."""
    random = np.random.default_rng(seed)
    orders = make_orders().assign(order_id=range(600), weight=random.gamma(9, 1, 600))
    is_hit = orders.ordered_at.dt.month.isin(months)
    orders["amount"] = orders.amount.mask(is_hit | (random.random(600) < 0.2 * seed))
    orders["weight"] *= np.where(is_hit, 1_000, 1)
    times = pd.Timestamp("2020") + pd.to_timedelta(random.integers(0, 360 * 86400, 900), "s")
    times = times[(times.day_of_week < 5) & ~times.month.isin(months)]
    tickets = pd.DataFrame({"customer_id": random.integers(1, 60, len(times)), "at": times})
    lines = pd.DataFrame({"order_id": orders.order_id[~is_hit].repeat(2)})
    lines["price"] = random.random(len(lines))
    output = run_init(tmp_path, orders=orders, tickets=tickets, lines=lines)
    for text in ("has no rows", "has no match", "is empty in all rows", "jumps from"):
        assert output.count(text) == bool(months), text
    if months:
        hit = orders.ordered_at[is_hit]
        assert f"of orders from {hit.min():%F} to {hit.max():%F}" in output


def test_expired_versions_are_reported_and_the_hint_works(tmp_path):
    """The share is that of the orders after the last day."""
    orders, plans = make_orders(), versions("2019", "2020-06-30")
    share = (orders.ordered_at >= "2020-07").mean()
    assert f"{share:.1%} of the rows use" in run_init(tmp_path / "a", orders=orders, plans=plans)
    plans = pd.concat([plans, versions("2020-06-30", "2099").assign(discount=np.nan)])
    output = run_init(tmp_path / "b", orders=orders, plans=plans)
    assert "has passed" not in output
    assert "include discount" in output


@pytest.mark.parametrize("form", ["FY{0}", "Q3 FY{0}", "20{0}/{1}", "Fall 20{0}", "FY20{0}-P03"])
def test_fiscal_periods_are_not_added_up_unasked(tmp_path, form):
    """Later periods would count for earlier orders."""
    rows = [(n, form.format(y, y + 1), n * y % 7) for n in range(1, 60) for y in (19, 20, 21)]
    stats = pd.DataFrame(rows, columns=["customer_id", "term", "spent"])
    with pytest.raises(BadInput, match="--time stats=none"):
        run_init(tmp_path, orders=make_orders(), stats=stats)


@pytest.mark.sampled
@pytest.mark.parametrize("month", [4, 7, 10])
@pytest.mark.parametrize("column", ["", "customer_id", "amount", "kg", "channel", "returned"])
def test_a_new_way_of_recording_is_named(tmp_path, column, month):
    """A trend and a season are not."""
    random = np.random.default_rng(month)
    orders = pd.concat([make_orders()] * 5, ignore_index=True)
    orders["ordered_at"] += pd.to_timedelta(random.integers(0, 86400, 3_000), "s")
    day = orders.ordered_at.dt.day_of_year
    orders = orders.assign(
        customer_id=[f"C{n}" for n in random.integers(0, 300, 3_000)],
        amount=random.gamma(3, 30, 3_000) + day / 3,
        kg=random.gamma(4, 1, 3_000),
        degrees=10 * np.sin(day / 58) + random.normal(20, 3, 3_000),
        channel=random.choice(["web", "app", "shop"], 3_000),
        returned=random.random(3_000) < 0.2,
    )
    later = {
        "customer_id": "X" + orders.customer_id,
        "amount": -orders.amount,
        "kg": 2.2 * orders.kg,
        "channel": orders.channel.str[0],
        "returned": ~orders.returned,
    }
    if column:
        orders[column] = orders[column].mask(orders.ordered_at.dt.month >= month, later[column])
    assert (f"Check: in orders, {column}" in run_init(tmp_path, orders=orders)) == bool(column)
