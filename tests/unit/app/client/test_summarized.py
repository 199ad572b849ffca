"""Results print a summary and offer frames, but remain the dicts that they were."""

from __future__ import annotations

import copy
import json
import pickle
from xml.etree import ElementTree

import pytest
from sklearn.metrics import roc_auc_score

import tondo as python_api
from tests.support.app.backtest_shop import FAMILY, BacktestShop, sale_rows
from tests.support.app.reports import MARKUP, build_backtest, build_replay, compare_one_city
from tests.support.app.shop import replace_in
from tondo.app.client.summarized import SummarizedBacktest, SummarizedReplay, as_plan, as_run
from tondo.app.errors import BadInput, Conflict, Usage

TAGS = {"div", "strong", "span", "small", "table", "thead", "tbody", "tr", "th", "td"}
TAGS |= {"svg", "g", "line", "path", "rect", "circle", "text", "title"}


def shown(result) -> str:
    """Checks both forms of a summary, and returns the text of its HTML."""
    text, html = repr(result), result._repr_html_()
    assert len(text.splitlines()) <= 10
    assert "\x1b" not in text + html
    root = ElementTree.fromstring(html.replace("&nbsp;", " ").replace("<br>", " "))
    assert {each.tag for each in root.iter()} <= TAGS
    return " ".join(root.itertext())


def test_summaries_are_short_and_escape_their_text():
    change = {"action": "create", "kind": "Source", "name": MARKUP, "consequences": [MARKUP] * 9}
    for result, has_chart in (
        (SummarizedBacktest(build_backtest(200, (3, 5), MARKUP)), True),
        (SummarizedBacktest(build_backtest(1, (0,), MARKUP)), False),
        (SummarizedReplay(build_replay(compare_one_city(MARKUP), MARKUP)), True),
        (SummarizedReplay(build_replay(None, MARKUP)), False),
        (as_plan({"changes": [change] * 99, "counts": {"create": 99}, "findings": []}), False),
    ):
        assert "<b>x</b>" in shown(result)
        assert ("<svg" in result._repr_html_()) == has_chart


def test_a_pickle_has_the_data_but_no_key():
    data = {"run": "r1", "model": "a.b", "version": None, "metrics": {"auc": 0.5}}
    run = as_run(data, python_api.connect("https://tondo.example.com", "secret"))
    content = pickle.dumps(run)
    assert b"secret" not in content
    assert pickle.loads(content) == json.loads(json.dumps(run)) == run == data
    assert "run: r1" in repr(run)  # it lacks keys that the summary needs
    with pytest.raises(Usage, match=r"store\.run\('r1'\)"):
        pickle.loads(content).importances()
    assert copy.deepcopy(run)["metrics"] is not copy.copy(run)["metrics"] is run["metrics"]
    for duplicate in (copy.copy(run), copy.deepcopy(run)):
        with pytest.raises(BadInput, match="run r1 has no model version"):
            duplicate.predictions()


@pytest.mark.thorough
def test_a_search_is_summarized_and_stands_for_its_version(tmp_path, tondo, monkeypatch):
    shop = BacktestShop.create(tmp_path)
    store = shop.client
    run = store.tune(FAMILY, trials=2, method="random", local=True, max_depth="2..5")
    assert shown(run) == shown(store.run(run["run"]))
    assert all(text in shown(run) for text in (f"{FAMILY}:1", "best of 2 trials", "cart:amount"))
    assert run.trials().index[0] == run["search"]["best"]
    assert run.trials()["max_depth"].dropna().between(2, 5).all()
    assert run.fitted_model().feature_names == [*run.inputs()]
    store.promote(run, "candidate")
    assert store.model(f"{FAMILY}@candidate") == store.model(run)

    rows = run.predictions()
    monkeypatch.setenv("TONDO_HOME", str(shop.home))
    buyer = rows["buyer_id"][0]
    assert tondo("features", "erase", "buyer", "--key", f"buyer_id={buyer}", "--yes").code == 0
    assert run.predictions().equals(rows[rows["buyer_id"] != buyer].reset_index(drop=True))

    replace_in(shop.project / "definitions.py", "f.days(14)", "f.days(7)")
    for method, title in ((store.plan, "Plan"), (store.diff, "Plan"), (store.apply, "Applied")):
        text = shown(method(shop.project))
        assert text.startswith(title)
        assert "FeatureView/history behavior changed" in text
    tiers = [{"buyer_id": "a", "tier": "gold"}]
    assert shown(store.ingest("tiers", tiers)) == "1 row into lake.tiers"


@pytest.mark.thorough
def test_a_backtest_scores_its_rows_again_unless_the_data_has_changed(tmp_path):
    shop = BacktestShop.create(tmp_path)
    backtest = shop.backtest(end=70)
    unused = copy.copy(backtest)
    assert backtest["conclusion"] in shown(backtest)
    assert not [*shop.home.rglob("backtest-predictions.parquet")]
    folds = backtest.predictions().groupby("fold")
    scores = {start: roc_auc_score(rows["label"], rows["retrained"]) for start, rows in folds}
    assert backtest.periods()["retrained"].to_dict() == pytest.approx(scores)
    shop.load("sales", sale_rows(64, 69, 20, seed=1))
    assert len(backtest.predictions()) == backtest["summary"]["rows"]
    with pytest.raises(Conflict, match="has changed since this backtest"):
        unused.predictions()
