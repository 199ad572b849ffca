"""A replay of a change reports exactly its effect, and a replay of no change reports none."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import xgboost

from tests.support.app.replay_shop import FAMILY, START, ReplayShop, orders
from tondo.app.cli import run
from tondo.app.errors import BadInput, Conflict, NotFound, Usage
from tondo.app.serving.replay.service import parts
from tondo.app.serving.replay.service.reports.text import format_markdown
from tondo.app.serving.replay.service.scoring import load_version
from tondo.features.durations import DAY
from tondo.features.online.position_join import join

pytestmark = pytest.mark.thorough
INPUTS = ("buying__orders", "buying__spent", "basket__amount")
FRENCH_PRICES = (
    '{"amount": amount}',
    '{"amount": f.when(f.col("country") == "fr", amount * 2, amount)}',
)
DERIVED = (
    'big = f.Source("big", table="lake.big", event_time="at", '
    'derived=f.Select("SELECT * FROM orders WHERE amount > 99", inputs=[orders]))'
)
NEW_FEATURE = "history = {", 'history = {"rate": f.mean(f.col("returned")), '


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> ReplayShop:
    """Four days: an empty store, a fresh one, a stale one, and another version."""
    shop = ReplayShop(tmp_path_factory.mktemp("replay"))
    shop.store.train(FAMILY, local=True, max_depth=2)
    shop.run_day(materialize=False)
    shop.run_day()
    shop.run_day(materialize=False, rows_per_request=4)
    shop.run_day(2)
    return shop


def predict(shop: ReplayShop, rows: list[dict[str, Any]]) -> Any:
    """Scores rows with XGBoost itself."""
    matrix = np.array([[row[name] for name in INPUTS] for row in rows], dtype=np.float32)
    files = (load_version(shop.platform, FAMILY, n)[1].path / "model.ubj" for n in (1, 2))
    scores = (xgboost.Booster(model_file=file).inplace_predict(matrix) for file in files)
    return np.where([row["version"] == 1 for row in rows], *scores)


def assert_effect(shop: ReplayShop, report: Any, changed_rows: list[dict[str, Any]]) -> None:
    before, after = predict(shop, shop.served), predict(shop, changed_rows)
    comparison = report["comparison"]
    assert comparison["rows"] == len(shop.served)
    assert comparison["changed"] == (before != after).sum() > 0
    assert comparison["decisions"]["changed"] == ((before >= 0.5) != (after >= 0.5)).sum()
    assert comparison["sizes"]["max"] == pytest.approx(abs(after - before).max(), abs=1e-6)


def test_every_prediction_is_reproduced_or_has_a_reason(shop: ReplayShop) -> None:
    report = shop.replay()
    (reason,) = report["reproduction"]["reasons"]
    assert (report["reproduction"]["rows"], report["reproduction"]["reproduced"]) == (160, 120)
    assert (reason["reason"], reason["rows"], reason["examples"][0]) == (
        "substitute",
        40,
        "order-0",
    )
    assert [(each["version"], each["rows"]) for each in report["versions"]] == [(1, 120), (2, 40)]
    assert report["verdict"]["passed"]


@pytest.mark.parametrize(
    "edits",
    [
        [],
        [("f.sum(amount)", "f.sum(amount + 0)"), ("f.count()", "f.count(amount)")],
        [('{"amount": amount}', '{"amount": amount * 1}')],
    ],
)
def test_no_change_and_equivalent_rewrites_report_none(shop: ReplayShop, edits: Any) -> None:
    report = shop.replay(project=shop.changed(*edits), max_changed=0)
    assert (report["comparison"]["rows"], report["comparison"]["changed"]) == (160, 0)
    assert (report["comparison"]["features"], len(report["candidate"]["features"])) == (
        [],
        len(edits),
    )
    assert report["verdict"]["passed"]


def test_retraining_an_unchanged_project_reports_none(shop: ReplayShop) -> None:
    report = shop.replay(project=shop.project, train=True)
    assert "40 predictions were not compared" in " ".join(report["notes"])
    assert report["candidate"]["trained"]
    assert (report["comparison"]["rows"], report["comparison"]["changed"]) == (120, 0)


def test_a_changed_request_feature_reports_its_effect(shop: ReplayShop) -> None:
    report = shop.replay(project=shop.changed(FRENCH_PRICES), segments="country")
    factors = {"de": 1, "fr": 2, "it": 1}
    rows = [{**r, "basket__amount": r["amount"] * factors[r["country"]]} for r in shop.served]
    assert_effect(shop, report, rows)
    assert report["comparison"]["outcomes"]["rows"] == 160


def test_a_changed_view_sees_only_the_events_that_the_store_had(
    shop: ReplayShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(parts, "PART_ROWS", 16)
    monkeypatch.setattr(join, "TASK_REQUESTS", 40)
    report = shop.replay(project=shop.changed(("f.count().over(f.days(14))", "f.count()")))
    events, rows = shop.platform.lake().scan("lake.orders"), shop.served[:40]
    times, customers = events["at"].cast(pa.int64()).to_numpy(), events["customer_id"].to_numpy()
    for row, cut_day in zip(shop.served[40:], np.repeat([61, 61, 63], 40), strict=True):
        is_counted = (customers == row["customer_id"]) & (times < START + cut_day * DAY)
        rows.append({**row, "buying__orders": is_counted.sum()})
    assert_effect(shop, report, rows)
    assert report["candidate"]["features"] == [
        {"feature": "buying:orders", "change": "changed", "freshness": "served"}
    ]


def test_a_changed_default_affects_only_the_outage(shop: ReplayShop) -> None:
    report = shop.replay(project=shop.changed(('orders": 7', 'orders": 90')))
    outage = [{**row, "buying__orders": 90} for row in shop.served[:40]]
    assert_effect(shop, report, [*outage, *shop.served[40:]])


def test_another_version_can_be_named_or_deployed_by_the_project(shop: ReplayShop) -> None:
    for options in ({"version": 2}, {"project": shop.changed(("version: 1", "version: 2"))}):
        report = shop.replay(**options)
        assert_effect(shop, report, [{**row, "version": 2} for row in shop.served])
        assert (report["candidate"]["version"], report["candidate"]["not_replayed"]) == (2, [])


def test_new_features_and_sources_are_trained_without_a_trace(shop: ReplayShop) -> None:
    pq.write_table(orders(0, 64, seed=1), path := shop.folder / "visits.parquet")
    view = (
        f'visits = f.Source("visits", at=f.Parquet("{path}"), event_time="at", schema=columns)\n'
        'seen = f.FeatureView("seen", entity=customer, source=visits, features={"n": f.count()})\n'
    )
    project = shop.changed(
        NEW_FEATURE, ("risk = ", f"{view}risk = "), ("[buying,", "[seen, buying,")
    )

    def state() -> Any:
        with shop.platform.catalog() as catalog, shop.platform.gallery() as gallery:
            return (
                catalog.resources(),
                gallery.list(FAMILY),
                {*shop.platform.home.training_sets.iterdir()},
            )

    before, report = state(), shop.replay(project=project)
    assert state() == before
    assert report["candidate"]["trained"]
    assert report["comparison"]["changed"]
    freshness = {each["feature"]: each["freshness"] for each in report["candidate"]["features"]}
    assert freshness == {"buying:rate": "served", "seen:n": "request"}


@pytest.mark.parametrize(
    ("edit", "text"),
    [
        (NEW_FEATURE, "does not read buying:rate"),
        (("rounds=12", "rounds=5"), "was trained: rounds"),
        (('"spent": f.sum(amount)', '"spent": f.count()'), "type of buying:spent"),
        (("defaults=", "max_staleness=f.hours(1), defaults="), "max_staleness"),
        (("model: returns", "model: other"), "no longer serve the name returns"),
        (("{name: returns}", "{name: renamed}"), "in place of Deployment/returns"),
        (("defaults=", 'clock="replay", defaults='), "clock"),
        (("version: 1", "version: 1, fallback: {constant: 0.1}"), "fallback"),
        (("schema=columns)", 'schema=columns, times="Europe/Paris")'), "times="),
        (("amount = f", f"{DERIVED}\namount = f"), "derived table of big"),
    ],
)
def test_a_change_that_is_not_replayed_fails(shop: ReplayShop, edit: Any, text: str) -> None:
    report = shop.replay(project=shop.changed(edit), train=False)
    assert text in " ".join(report["candidate"]["not_replayed"])
    assert not report["verdict"]["passed"]


SHARED = """
COLUMNS = {'amount': col('basket__amount')}
WHERE = None
FRAMEWORK = 'xgboost'
DAYS = 30
"""


def test_a_model_is_compared_by_what_it_declares_wherever_that_is_written(tmp_path: Path) -> None:
    shop = ReplayShop(
        tmp_path,
        ("MODEL = ", "from definitions import COLUMNS, DAYS, FRAMEWORK, WHERE\n\nMODEL = "),
        ("rounds=12", "rounds=12, columns=COLUMNS, framework=FRAMEWORK"),
        ('label="returned")', 'label="returned", where=WHERE)'),
        ("RollingSplit(days(30)", "RollingSplit(days(DAYS)"),
        ("customer = f", f"col = f.col\n{SHARED}customer = f"),
    )
    shop.run_day()
    for edit, field in [
        (("col('basket__amount')", "-col('basket__amount')"), "columns"),
        (("WHERE = None", "WHERE = col('amount') > 50"), "spine"),
        (("'xgboost'", "'lightgbm'"), "framework"),
        (("DAYS = 30", "DAYS = 20"), "split"),
    ]:
        report = shop.replay(project=shop.changed(edit), train=False)
        assert f"was trained: {field}." in " ".join(report["candidate"]["not_replayed"])
    cosmetic = (
        "rounds=12",
        "rounds=12,  # enough\n    description='Returns.', segments=['country']",
    )
    report = shop.replay(project=shop.changed(cosmetic), max_changed=0)
    assert (report["candidate"]["trained"], report["verdict"]["passed"]) == (False, True)


def test_a_changed_model_is_trained_on_the_periods_of_the_served_one(shop: ReplayShop) -> None:
    """Four days were loaded since, and must not count as an effect of the change."""
    same_as_version_2 = ("rounds=12", "rounds=12, parameters={'max_depth': 2}")
    report = shop.replay(project=shop.changed(same_as_version_2))
    assert "max_depth default → 2" in " ".join(report["notes"])
    before = predict(shop, shop.served[:120])  # the last day was served by version 2
    after = predict(shop, [{**row, "version": 2} for row in shop.served[:120]])
    comparison = report["comparison"]
    assert (comparison["rows"], comparison["changed"]) == (120, (before != after).sum())
    assert comparison["sizes"]["max"] == pytest.approx(abs(after - before).max(), abs=1e-6)


@pytest.mark.parametrize("delay", ["", ", label_delay=days(2)"])
def test_retraining_a_model_that_refits_on_all_rows_reports_none(
    tmp_path: Path, delay: str
) -> None:
    edits = ("rounds=12", 'rounds=12, refit="all"'), ('="returned"', f'="returned"{delay}')
    shop = ReplayShop(tmp_path, *edits)
    for _ in range(3):
        shop.run_day()
    report = shop.replay(project=shop.project, train=True)
    assert report["candidate"]["trained"]
    assert (report["comparison"]["rows"], report["comparison"]["changed"]) == (120, 0)


def test_versions_with_other_definitions_neither_dilute_nor_fail_a_replay(tmp_path: Path) -> None:
    shop = ReplayShop(tmp_path)
    shop.run_day()
    shop.store.apply(shop.changed(NEW_FEATURE))
    shop.store.train(FAMILY, local=True)
    shop.project = shop.changed(NEW_FEATURE, ("version: 1", "version: 2"))
    shop.store.apply(shop.project)
    shop.run_day(2)
    report = shop.replay(project=shop.changed(('"returned")), ', '"returned")) * 9, ')))
    assert report["comparison"]["rows"] == 40
    assert "40 predictions were not compared" in " ".join(report["notes"])
    rollback = shop.replay(project=shop.changed(("version: 2", "version: 1")))
    assert (rollback["candidate"]["version"], rollback["candidate"]["not_replayed"]) == (1, [])


def test_a_new_way_to_read_the_spine_is_not_replayed(tmp_path: Path) -> None:
    source = 'late = f.Source("late", table="lake.late", event_time="at", schema=columns)\n'
    shop = ReplayShop(tmp_path, ("amount = f", f"{source}amount = f"))
    shop.store.ingest("late", orders(0, 60))
    shop.project = shop.changed(
        ('"lake.orders", time', '"lake.late", time'), ("version: 1", "version: 2")
    )
    shop.store.train(FAMILY, local=True, project=shop.project)
    shop.store.apply(shop.project)
    shop.run_day(2)
    report = shop.replay(project=shop.changed(('"lake.late", ev', '"lake.late", times="UTC", ev')))
    assert "Source/late changes times=" in " ".join(report["candidate"]["not_replayed"])


def test_changed_training_data_is_not_silently_credited_to_the_project(tmp_path: Path) -> None:
    shop = ReplayShop(tmp_path)
    shop.run_day()
    assert "training" not in " ".join(shop.replay(project=shop.project, train=True)["notes"])
    lagging = shop.changed(("defaults=", "lag=f.days(5), defaults="))
    assert "The training data has changed" not in " ".join(shop.replay(project=lagging)["notes"])
    shop.store.ingest("orders", orders(30, 31, seed=1))
    report = shop.replay(project=shop.project, train=True)
    assert report["comparison"]["changed"]
    assert "The training data has changed" in " ".join(report["notes"])


def test_an_error_gets_the_default_but_a_null_does_not(tmp_path: Path) -> None:
    code = 'f.when(f.col("country") == "fr", "x", amount.cast(int).cast(str)).cast(int)'
    shop = ReplayShop(
        tmp_path,
        ('{"amount": amount}', f'{{"amount": {code}}}'),
        ('orders": 7', 'orders": 7, "basket:amount": 199'),
    )
    shop.run_day()
    report = shop.replay(project=shop.changed((".cast(int)}", ".cast(int, strict=False)}")))
    assert report["reproduction"]["reproduced"] == 40
    (feature,) = report["comparison"]["features"]
    assert feature["became_null"] == sum(row["country"] == "fr" for row in shop.served) > 0


def test_keeping_events_that_a_stream_dropped_is_not_replayed(tmp_path: Path) -> None:
    options = 'stream="orders", lateness=f.hours(2), event_id=("customer_id", "at")'
    shop = ReplayShop(tmp_path, ("schema=columns)", f"schema=columns, {options})"))
    shop.run_day()
    for edit, option in [
        (("hours(2)", "hours(6)"), "lateness="),
        ((', event_id=("customer_id", "at")', ""), "event_id="),
        (("hours(2)", "hours(1)"), ""),
    ]:
        omitted = shop.replay(project=shop.changed(edit))["candidate"]["not_replayed"]
        assert [option in text for text in omitted] == [True] * bool(option)


def test_a_change_that_an_outage_hides_does_not_pass(shop: ReplayShop) -> None:
    report = shop.replay(project=shop.changed(("f.sum(amount)", "f.sum(-amount)")), until="3d")
    assert (report["comparison"]["rows"], report["comparison"]["changed"]) == (40, 0)
    assert "while the store failed" in str(report["verdict"]["checks"])


def test_a_candidates_filter_does_not_choose_its_outcomes(shop: ReplayShop) -> None:
    narrow = ('label="returned")', 'label="returned", where=col("amount") > 100)')
    report = shop.replay(project=shop.changed(narrow))
    outcomes = report["comparison"]["outcomes"]
    assert outcomes["rows"] + outcomes["trained_on"] == report["comparison"]["rows"] == 120


def test_a_changed_label_cannot_skip_the_outcome_check(shop: ReplayShop) -> None:
    project = shop.changed(('label="returned"', 'label=col("amount") > 100'))
    verdict = shop.replay(project=project)["verdict"]
    assert [each["check"] for each in verdict["checks"] if not each["passed"]] == ["outcomes"]
    report = shop.replay(project=project, allow_worse=True)
    assert report["verdict"]["passed"]
    assert "⚠️ The label has changed" in format_markdown(report)


def test_a_source_that_no_longer_fits_its_table_is_refused(shop: ReplayShop) -> None:
    project = shop.changed(("schema=columns)", 'schema=columns, stream="orders")'))
    with pytest.raises(Conflict, match="no built-in availability time"):
        shop.replay(project=project)


def test_a_data_file_that_was_not_loaded_is_not_replayed(tmp_path: Path) -> None:
    shop = ReplayShop(tmp_path)
    shop.run_day()
    folder = shop.project / "data" / "orders" / "country=de"
    folder.mkdir(parents=True)
    pq.write_table(orders(10, 11, seed=1).drop_columns("country"), folder / "late.parquet")
    (omitted,) = shop.replay(project=shop.project)["candidate"]["not_replayed"]
    assert "late.parquet" in omitted
    shop.store.ingest("orders", folder.parent)
    assert shop.replay(project=shop.project)["candidate"]["not_replayed"] == []


def test_a_field_that_requests_lacked_is_refused(shop: ReplayShop) -> None:
    edits = ("request={", 'request={"tax": float, '), (": amount}", ': amount + f.col("tax")}')
    with pytest.raises(BadInput, match="needs the request field 'tax'"):
        shop.replay(project=shop.changed(*edits))


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"since": "30"}, Usage, "no unit"),
        ({"since": "1d", "until": "2d"}, Usage, "must end after"),
        ({"until": "9d"}, NotFound, "no predictions"),
        ({"version": 9}, NotFound, "9"),
        ({"max_changed": 0}, Usage, "requires a candidate"),
        ({"version": 2, "segments": "city"}, Usage, "city"),
    ],
)
def test_bad_options_are_refused(shop: ReplayShop, options: Any, error: Any, text: str) -> None:
    with pytest.raises(error, match=text):
        shop.replay(**options)


def test_the_command_writes_reports_and_exits_by_its_limits(
    shop: ReplayShop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TONDO_HOME", str(shop.platform.home.root))
    command = ["replay", "returns", "--since", "2024-01-01Z", "--max-changed", "0", "--with"]
    files = [f"--out={tmp_path}/report.{suffix}" for suffix in ("html", "md", "json")]
    assert run([*command, str(shop.project)]) == 0
    assert run([*command, str(shop.changed(FRENCH_PRICES)), *files]) == 1
    assert len(json.loads((tmp_path / "report.json").read_text())["comparison"]["largest"]) == 10
    assert "basket:amount" in (tmp_path / "report.html").read_text()
