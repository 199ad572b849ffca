"""Segments and explanations of real models, on a real prediction log."""

from __future__ import annotations

import math
from collections import Counter
from pathlib import Path

import pytest

from tests.support.app.replay_shop import ReplayShop

pytestmark = pytest.mark.thorough
HALVED_AMOUNT = '{"amount": amount}', '{"amount": amount / 2}'


def test_the_models_segments_are_computed_from_served_values(tmp_path: Path) -> None:
    segments = '("country", {"amount": ref("basket:amount") > 100, "back": "returned"})'
    shop = ReplayShop(
        tmp_path, ("import col,", "import ref, col,"), ("rounds=", f"segments={segments}, rounds=")
    )
    shop.run_day()
    comparison = shop.replay(project=shop.changed(HALVED_AMOUNT), train=False)["comparison"]

    expected = Counter(f"country = {row['country']}" for row in shop.served)
    expected.update(f"amount (computed) = {row['amount'] > 100}".lower() for row in shop.served)
    assert {row["name"]: row["rows"] for row in comparison["segments"]} == expected
    assert any("segment back is omitted" in note for note in comparison["notes"])


@pytest.mark.parametrize("options", ["", "answer='quantiles', quantiles=(0.49, 0.5, 0.51), "])
def test_contributions_add_up_to_both_predictions(tmp_path: Path, options: str) -> None:
    label = 'col("amount") + 9 * col("customer_id")' if options else '"returned"'
    shop = ReplayShop(
        tmp_path, ('label="returned"', f"label={label}"), ("rounds=", f"{options}rounds=")
    )
    shop.run_day()
    rows = shop.replay(project=shop.changed(HALVED_AMOUNT), train=False)["comparison"]["largest"]

    assert len(rows) == 10
    for row in rows:
        cause, amount = row["features"][0], row["fields"]["amount"]
        assert (cause["feature"], cause["before"], cause["after"]) == (
            "basket:amount",
            amount,
            amount / 2,
        )
        for side in ("before", "after"):
            total = row[f"base_{side}"] + sum(f[f"contribution_{side}"] for f in row["features"])
            score = 1 / (1 + math.exp(-total)) if row[f"unit_{side}"] == "log-odds" else total
            assert score == pytest.approx(row[side], rel=1e-5)


def test_sampled_contributions_have_the_same_base_on_both_sides(tmp_path: Path) -> None:
    """Otherwise the noise of sampling would look like an effect of unchanged features."""
    shop = ReplayShop(tmp_path, ("rounds=12", 'rounds=2, framework="torch"'))
    shop.run_day()
    rows = shop.replay(project=shop.changed(HALVED_AMOUNT), train=False)["comparison"]["largest"]
    assert len(rows) == 10
    assert [row["base_before"] for row in rows] == [row["base_after"] for row in rows]
