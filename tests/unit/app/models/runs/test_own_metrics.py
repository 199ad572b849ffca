"""A project's own metric and row weights, from the training to every reader of its results."""

from __future__ import annotations

import shutil

import numpy as np
import pandas as pd
import pytest

from tests.support.app.backtest_shop import DELAYED, FAMILY, BacktestShop, sale_rows
from tests.support.findings.texts import finding_texts
from tondo.app.catalog.version_checks import applied_definition, criteria_digest
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.models.runs.service.run_search import sort_runs

pytestmark = pytest.mark.thorough

CODE = """
def saved(returned, risk):
    return (risk > 0.5) * ({gain} * returned - 1) - 10

SAVED = Metric("saved", per_row=saved, better="higher")
"""
WEIGHTED = f'{DELAYED}, weight=f.col("visit") + 1'


def define(shop, options="", gain=2):
    shop.define(WEIGHTED, f"metric=SAVED, {options}", code=CODE.format(gain=gain))


def saved(rows, column, gain=2):
    rows = rows.merge(pd.DataFrame(sale_rows())[["at", "buyer_id", "visit"]])
    values = (rows[column] > 0.5) * (gain * rows["label"] - 1) - 10
    return np.average(values, weights=rows["visit"] + 1)


@pytest.fixture
def shop(tmp_path):
    return BacktestShop.create(tmp_path)


def test_versions_are_measured_sorted_and_compared_by_the_metric(shop):
    store = shop.client
    define(shop, 'without=["cart:amount"]')
    weak = store.train(FAMILY, local=True)
    store.promote(f"{FAMILY}:1", force=True, reason="a weak champion to compare with")
    shop.load("tiers", [{"buyer_id": f"buyer-{k:03}", "tier": "ab"[k % 2]} for k in range(100)])
    define(shop, 'segments=["kind", "tier:tier"], gates=Gates(each_segment=0.02)')
    strong = store.train(FAMILY, local=True)
    assert strong["value"] == pytest.approx(saved(store.test_predictions(strong), "prediction"))
    assert strong["value"] > weak["value"]
    assert strong["champion"]["saved"] == pytest.approx(weak["value"])
    assert not strong.get("held")
    assert [each["version"] for each in store.search_models(sort="saved")] == [2, 1]
    assert [each["version"] for each in sort_runs(store.runs()[::-1], "saved")] == [2, 1]
    rows = store.compare_runs(weak, strong)
    assert [row["value"] for row in rows] == pytest.approx([weak["value"], strong["value"]])
    assert rows[1]["verdict"] == "better"
    assert store.measure_difference(f"{FAMILY}:1", f"{FAMILY}:2")["metric"] == "saved"
    shutil.rmtree(shop.project)
    fallback = store.compare_runs(weak, strong)[0]
    assert fallback["notes"] == ["compared by auc, because the project no longer defines saved"]


def test_a_plan_shows_an_edit_of_the_function_or_the_weight(shop):
    def changes():
        plan = shop.client.plan(shop.project)
        return [each for each in plan["changes"] if each["action"] != "unchanged"]

    define(shop)
    shop.client.apply(shop.project)
    assert not changes()
    define(shop, gain=3)
    assert "model.py changed" in str(changes())
    shop.define(WEIGHTED.replace("+ 1", "+ 2"), "metric=SAVED", code=CODE.format(gain=2))
    assert "visit + 2" in str(changes())


def test_an_edit_of_a_limited_metric_changes_what_versions_must_pass(shop):
    def criteria(gates, gain):
        shop.define(DELAYED, f"metrics=[SAVED], {gates}", code=CODE.format(gain=gain))
        shop.client.apply(shop.project)
        with Platform(load_settings(environ={"TONDO_HOME": str(shop.home)})).catalog() as catalog:
            return criteria_digest(applied_definition(catalog, FAMILY))

    gates = 'gates=Gates(limits={"saved": -10})'
    assert criteria(gates, 2) != criteria(gates, 3)


def test_a_rule_may_name_a_metric_that_resembles_a_built_in_one(shop):
    def warnings(name):
        (shop.project / "rules.yaml").write_text(
            "apiVersion: tondo/v1\nkind: Rule\nmetadata: {name: good}\n"
            f"spec: {{given: {FAMILY}, when: version, only_if: metrics.{name} > 0, then: promote}}"
        )
        return str(finding_texts(shop.client.plan(shop.project)))

    shop.define(DELAYED, "metrics=[SAVED]", code=CODE.format(gain=2).replace('"saved"', '"mase"'))
    assert "Did you mean" not in warnings("mase")
    assert "Did you mean mae" in warnings("mael")


def test_steps_in_their_own_process_compute_the_metric(shop):
    define(shop, 'step_resources={"train": Resources(), "evaluate": Resources()}')
    run = shop.client.train(FAMILY, local=True)
    assert run["value"] == pytest.approx(saved(shop.client.test_predictions(run), "prediction"))


def test_a_backtest_weights_rows_and_periods(shop, tmp_path):
    define(shop)
    result = shop.backtest(84, 98, predictions=tmp_path / "rows.parquet")
    rows = pd.read_parquet(tmp_path / "rows.parquet")
    assert "weight" in rows
    assert (result["metric"], result["higher_is_better"]) == ("saved", True)
    for name in ("retrained", "baseline"):
        estimate = result["summary"][name]
        assert estimate["value"] == pytest.approx(saved(rows, name))
        assert estimate["low"] <= estimate["value"] <= estimate["high"] < 0
    define(shop, gain=3)
    again = shop.backtest(84, 98)
    assert again["resumed_folds"] == 0
