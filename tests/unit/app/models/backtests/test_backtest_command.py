"""Starting a backtest: its default dates, its refusals, and what it leaves behind."""

from __future__ import annotations

from datetime import datetime
from typing import Any

import pytest

from tests.support.app.backtest_shop import DELAYED, FAMILY, BacktestShop, digests
from tests.support.app.labeled_shop import day
from tests.support.findings.texts import finding_texts
from tondo.app.errors import TondoError
from tondo.features.findings import FindingError


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> BacktestShop:
    return BacktestShop.create(tmp_path_factory.mktemp("backtest"))


@pytest.mark.thorough
def test_default_periods_are_complete_and_nothing_is_registered(shop: BacktestShop) -> None:
    shop.define()
    result = shop.client.backtest(FAMILY, every="7d")
    assert [datetime.fromisoformat(result[end]) for end in ("start", "end")] == [day(42), day(105)]
    assert {period["status"] for period in result["periods"]} == {"scored"}
    with shop.client._transport.platform.gallery() as gallery:
        assert not gallery.list(FAMILY)
    home = shop.client._transport.platform.home
    assert not [*home.training.rglob("*.parquet"), *home.training_sets.glob("*")]


@pytest.mark.thorough
def test_a_label_delay_hides_the_newest_labels(shop: BacktestShop) -> None:
    shop.define('label="returned"', 'refit="all"')
    for delay in (0, 10):
        (period,) = shop.backtest(56, 63, label_delay=f"{delay}d")["periods"]
        last = datetime.fromisoformat(period["model"]["train"]["last"])
        assert day(55 - delay) < last <= day(56 - delay)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("label", "options", "message"),
    [
        ('label="returned"', {}, "does not say when its label becomes known"),
        ('label="amount"', {"label_delay": "0s"}, "cannot train on the label"),
        (DELAYED, {"label_delay": "1d"}, "shorter than the 3d"),
        (DELAYED, {"start": 0, "end": 14}, "cannot be trained at any date"),
        (DELAYED, {"start": 200, "end": 214}, "the data ends at"),
        (DELAYED, {"end": 56}, "must end after it starts"),
        (DELAYED, {"every": "1m"}, "maximum of 1,000 periods"),
        (DELAYED, {"test_until": "2024-03-01T00:00Z"}, "does not apply to a backtest"),
        (DELAYED, {"predictions": "rows.csv"}, "cannot write the predictions"),
    ],
)
def test_doubtful_requests_are_refused(
    shop: BacktestShop, label: str, options: dict[str, Any], message: str
) -> None:
    shop.define(label)
    with pytest.raises(TondoError, match=message):
        shop.backtest(**options)


@pytest.mark.thorough
def test_unapplied_features_are_tested_with_project_and_otherwise_reported(tmp_path: Any) -> None:
    shop = BacktestShop.create(tmp_path)
    applied = shop.backtest(56, 63)
    path = shop.project / "definitions.py"
    path.write_text(path.read_text().replace("f.days(14)", "f.days(2)"))
    unchanged, changed = shop.backtest(56, 63), shop.backtest(56, 63, project=shop.project)
    assert digests(applied) == digests(unchanged) != digests(changed)
    assert "uses the applied definitions" in str(finding_texts(unchanged))
    assert "features" not in str(finding_texts(applied))
    with pytest.raises(FindingError, match="uses the applied definitions"):
        shop.client.train(FAMILY, project=shop.project)
    shop.client.apply(shop.project)
    assert digests(shop.backtest(56, 63)) == digests(changed)
