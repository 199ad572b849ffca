"""Runs the code in docs/guides/recipes.md, and compares each of its features with pandas."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

import tondo.features as f
from tests.support.app.manual import blocks
from tests.support.features.pandas_comparison import assert_matches, create_lake, join, read_online
from tests.support.features.published.project import DAY, Random, distance_km, latest, ratio, total
from tondo.features.definitions.mistakes.drafts import draft_warnings

CUSTOMERS = ["ada", "ben", "cy"]
COLUMNS = {
    "shop": ["books", "games", "tools", "food", "toys"],
    "amount": (1, 150),
    "lat": (45, 55),
    "lon": (0, 20),
}
BANDS = [20, 50, 100]


@pytest.mark.thorough
def test_every_recipe_agrees_with_pandas(tmp_path: Path) -> None:
    page: dict[str, Any] = {}
    for block in blocks("guides/recipes"):
        exec(block.text, page)
    random = Random(0)
    purchases = random.events(
        400, 100, customer_id=CUSTOMERS, is_disputed=[True, False, False], **COLUMNS
    )
    purchases["order_id"] = purchases.customer_id + (purchases.index // 10).astype(str)
    spine = random.requests(
        ["2024-01-20 09:30", "2024-03-09 23:10", "2024-03-31 01:20", "2024-04-08 16:45"],
        per_time=5,
        customer_id=[*CUSTOMERS, "new"],
        zone=["Europe/Berlin", "America/New_York", "Asia/Kolkata"],
        email=["ada@Example.org", "x12345@example.com", "b2@example.net"],
        device=['{"os": {"name": "iOS"}}', '{"os": {"name": "Android"}}', "{}"],
        **COLUMNS,
    )
    plan = f.resolve(f.Library.from_definitions([page["risk"]]), "risk")
    assert draft_warnings([each.view for each in (*plan.views, *plan.requests)]) == []
    lake = create_lake({page["purchases"]: purchases})
    joined, served = join(plan, lake, spine, tmp_path), read_online(plan, lake, spine)
    expected = [
        _all_features(purchases[purchases.time < row.time], row) for row in spine.itertuples()
    ]
    assert joined.keys() == expected[0].keys()
    for ref in joined:
        try:
            assert_matches(joined[ref], served[ref], [row[ref] for row in expected])
        except AssertionError as error:
            error.add_note(f"feature {ref}")
            raise


def _window(events: pd.DataFrame, row: Any, days: int, ending: int = 0) -> pd.DataFrame:
    hop = "D" if days >= 12 else "h"
    start = (row.time - (days + ending) * DAY).floor(hop)
    end = (row.time - ending * DAY).floor(hop) if ending else row.time
    return events[events.time.between(start, end, inclusive="left")]


def _all_features(events: pd.DataFrame, row: Any) -> dict[str, Any]:
    history = _history(events[events.customer_id == row.customer_id], row)
    settled = _window(events, row, 30, ending=7)
    rate, shop = settled.is_disputed.mean(), _shop(settled, row.shop)
    shop_risk = (shop["disputes"] + 20 * rate) / (shop["purchases"] + 20)
    bands = np.digitize(_window(events, row, 7).amount, BANDS)
    views = {
        "history": history,
        "checkout": {**_checkout(history, row), "shop_risk": shop_risk},
        "overall": {"dispute_rate": rate},
        "shops": shop,
        "favourite": _shop(settled, history["favourite_shop"]),
        "peers": {"purchases_7d": (bands == np.digitize(row.amount, BANDS)).sum()},
    }
    return {f"{view}:{name}": value for view in views for name, value in views[view].items()}


def _shop(events: pd.DataFrame, shop: str | None) -> dict[str, Any]:
    disputes = events.is_disputed[events.shop == shop]
    features = {"purchases": len(disputes), "disputes": disputes.sum()}
    return features if shop else dict.fromkeys(features)


def _history(past: pd.DataFrame, row: Any) -> dict[str, Any]:
    past = past.assign(
        days_ago=(row.time - past.time) / DAY, gap=past.time.diff(), previous_shop=past.shop.shift()
    )
    week, month = _window(past, row, 7), _window(past, row, 30)
    by_shop, weights = month.groupby("shop").amount.sum(), 0.5 ** (past.days_ago / 7)
    return {
        "days_since_last": past.days_ago.min(),
        "orders_30d": month.order_id.nunique(),
        "spend_30d": month.amount.sum(),
        "books_share": ratio(by_shop.get("books", 0), by_shop.sum()),
        "growth": total(week.amount) / total(_window(past, row, 7, ending=7).amount) - 1,
        "dispute_rate": _window(past, row, 30, ending=7).is_disputed.mean(),
        "spend_24h": _window(past, row, 1).amount.sum() + row.amount,
        "typical_amount": past.amount.tail(10).median(),
        "recent_amount": ratio(past.amount @ weights, weights.sum()),
        "trend": np.polyfit(-month.days_ago, month.amount, 1)[0] if len(month) > 1 else None,
        "mean_gap_hours": month.gap.dt.total_seconds().mean() / 3600,
        "shop_changes": (week.previous_shop.notna() & (week.shop != week.previous_shop)).sum(),
        "favourite_shop": min(month.shop.mode(), default=None),
        "recent_shops": [*past.shop[::-1].unique()[:3]] or None,
        "mean_basket": month.groupby("order_id").amount.sum().mean(),
        "busiest_day": month.time.dt.date.value_counts().max(),
        "active_days": month.time.dt.date.nunique(),
        "by_shop": by_shop.to_dict() or None,
        "top_shop_share": ratio(by_shop.max(), by_shop.sum()),
        "weekday_mean": past.amount[past.time.dt.day_of_week == row.time.weekday()].mean(),
        "mean": month.amount.mean(),
        "stddev": month.amount.std(),
        "lat": latest(past.lat),
        "lon": latest(past.lon),
    }


def _checkout(history: dict[str, Any], row: Any) -> dict[str, Any]:
    hour = row.time.tz_convert(row.zone).hour
    km = distance_km(row.lat, row.lon, history["lat"], history["lon"])
    return {
        "z_score": (row.amount - history["mean"]) / history["stddev"],
        "spend_here": (history["by_shop"] or {}).get(row.shop, 0),
        "is_recent_shop": row.shop in (history["recent_shops"] or []),
        "km_per_day": km / history["days_since_last"],
        "local_hour": hour,
        "hour_sin": np.sin(np.radians(15 * hour)),
        "hour_cos": np.cos(np.radians(15 * hour)),
        "price_band": np.digitize(row.amount, BANDS),
        "log_amount": np.log(1 + row.amount),
        "fee": row.amount * {"books": 0.05, "games": 0.12}.get(row.shop, 0.1),
        "email_domain": row.email.partition("@")[2].lower(),
        "email_has_number": bool(re.search("[0-9]{3}", row.email)),
        "os": json.loads(row.device).get("os", {}).get("name"),
    }
