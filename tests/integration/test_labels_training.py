"""Models with delayed labels go through training, the registry, scoring and erasure."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import Tondo
from tests.support.app.labeled_shop import (
    DEFINITIONS,
    FAMILY,
    WEEKLY,
    LabeledShop,
    day,
    purchase_rows,
    write_project,
)
from tests.support.findings.acknowledging import acknowledge
from tests.support.findings.texts import finding_texts
from tondo import open as open_store
from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.resources import make
from tondo.app.catalog.run_status import build_run_status
from tondo.app.catalog.store import Catalog
from tondo.app.data.features.service.lake import referenced_snapshots
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.compose import open_platform
from tondo.app.models.automation.service.backfill import plan_backfill
from tondo.app.models.automation.service.external_changes import ExternalChanges
from tondo.app.models.automation.service.schedules import TrainingScheduler
from tondo.app.models.batch.service.entities import select_entities
from tondo.app.projects.apply.service.permissions import resolve_resources
from tondo.features.offline.lake import TableSpec
from tondo.features.values.timestamps import to_epoch_micros
from tondo.serving.errors import Forbidden
from tondo.serving.prediction_logs.buffer import table_name
from tondo.training import load_training_set

pytestmark = pytest.mark.thorough
FIRST = f"{FAMILY}:1"
VISITS = "purchases, every=f.days(7), label=label(f.count() == 0, visits)"
SCHEDULE = """
apiVersion: tondo/v1
kind: Schedule
metadata: {name: retrain}
spec: {family: shop.churn, cron: "0 0 1 7 *", new_data: true, cool_down: 0s}
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> LabeledShop:
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))
    return LabeledShop.create(open_store(tmp_path / "home"), tmp_path / "shop")


def version(number: int = 1, family: str = FAMILY) -> Any:
    with open_platform().gallery() as gallery:
        return gallery.get(family, number)


def training_rows(family: str = FAMILY) -> pa.Table:
    folder = open_platform().home.training_sets / version(1, family).lineage.training_set
    return load_training_set(folder).table()


def test_a_model_is_trained_rebuilt_and_scored(shop: LabeledShop, tondo: Tondo) -> None:
    shop.define(f"{WEEKLY}, where=f.col('kind') != 'toys'", options="refit='all'")
    run = shop.train(promote=True)
    for text in ("(immature)", "Gaps of 14d"):
        assert text in " ".join(finding_texts(run))
        assert text in Path(run["page"]).read_text()
    assert sorted(version().inputs["features"]) == ["habits__month", "habits__week"]
    assert shop.client.rebuild(FIRST)["digest"] == run["digest"]

    result = tondo("models", "predict", FIRST, "--out", "scores.parquet")
    assert "purchases ends at 2024-07-18" in result.err
    scores = pq.read_table("scores.parquet")
    recent = purchase_rows(170, 200).to_pylist()
    active = sorted({row["customer_id"] for row in recent if row["kind"] != "toys"})
    assert scores["customer_id"].to_pylist() == active
    assert scores["at"].unique().to_pylist() == [day(200)]

    columns = ["at", "customer_id"]
    expected = [row for row in training_rows().select(columns).to_pylist() if row["at"] == day(182)]
    assert shop.client.predict_rows(FIRST, at=day(182)).select(columns).to_pylist() == expected
    with pytest.raises(BadInput, match="no entity has an event"):
        shop.client.predict_rows(FIRST, at=day(400))


@pytest.mark.parametrize(
    ("spine", "options"),
    [
        ("label=churned", "segments=('kind',), step_resources={'prepare': Resources()}"),
        ("every=f.days(7), label=spend", "answer='quantiles'"),
        ("every=f.days(7), label=label(f.count() > 1), group='at'", "answer='ranking'"),
        ("label=label(f.first(f.col('kind')).fill_null('none'))", "answer='classes'"),
        ("label={'a': spend, 'b': label(f.count(), days=7), 'c': 'amount'}", "answer='values'"),
        ("label='amount', label_delay=f.days(14)", "answer='value', framework='lightgbm'"),
    ],
)
def test_each_kind_of_model_trains_on_a_sample(shop: LabeledShop, spine: str, options: str) -> None:
    shop.define(f"purchases, {spine}", options=options)
    run = shop.train(sample="50%")
    assert run["value"] is not None
    assert "Gaps of 14d" in " ".join(finding_texts(run))


def test_new_label_events_retrain_the_model(shop: LabeledShop, tondo: Tondo) -> None:
    (shop.folder / "schedule.yaml").write_text(SCHEDULE)
    shop.define(VISITS)
    shop.client.ingest("visits", purchase_rows(seed=1))
    shop.train()
    platform, requests = open_platform(), list[Any]()
    snapshot = platform.lake().describe("lake.visits").snapshot
    assert version().lineage.snapshots["lake.visits"] == snapshot
    assert snapshot in referenced_snapshots(platform)
    assert "visits.customer_id" in shop.client.describe(FAMILY)["madeOf"]
    assert FAMILY in tondo("delete", "Source", "visits", "--yes").err
    assert "train" in shop.train()["cached"]

    backfill = plan_backfill(
        platform, "retrain", (to_epoch_micros(day(0)), to_epoch_micros(day(200)))
    )
    number = backfill.run(backfill.times[0], lambda *_: None)["version"]
    assert version(number or 0).lineage.parameters["test_until"] == to_epoch_micros(day(168)) + 1
    with Catalog(platform.home.catalog, platform.clock) as catalog:
        start_due_runs = TrainingScheduler(
            platform, catalog, requests.append, ExternalChanges(platform)
        )
        assert start_due_runs()
        status = build_run_status("Unchanged", "", platform.clock.now(), {"by": "Schedule/retrain"})
        catalog.set_status("Run", requests[0].run_id, status)
        assert not start_due_runs()
        shop.client.ingest("visits", purchase_rows(80, 100, seed=2), allow_duplicates=True)
        assert start_due_runs()
    assert "lake.visits changed" in requests[1].why
    assert "prepare" not in shop.train()["cached"]


def test_a_champion_is_compared_only_on_outcomes_that_it_has_not_seen(shop: LabeledShop) -> None:
    assert shop.train(promote=True)["promoted"]
    # The champion's last row is on day 147, so its labels reach day 161.
    assert version().inputs["learned_until"] == to_epoch_micros(day(161))
    run = shop.train(test_until=day(170).isoformat())
    assert any("The champion was compared on" in remark for remark in finding_texts(run))
    shop.define(WEEKLY.replace("churned", "label(f.count() == 0, days=7)"))
    assert "the label has changed from count() == 0 of purchases" in shop.train()["notCompared"]


def test_erasure_reaches_regular_rows_and_their_scores(shop: LabeledShop, tondo: Tondo) -> None:
    shop.train()
    assert tondo("models", "predict", FIRST, "--out", "lake.scores").code == 0

    def customers() -> list[set[int]]:
        tables = training_rows(), open_platform().lake().scan("lake.scores")
        return [set(table["customer_id"].to_pylist()) for table in tables]

    before = customers()
    key = min(set.intersection(*before))
    assert tondo("features", "erase", "customer", "--key", f"customer_id={key}", "--yes").code == 0
    assert customers() == [keys - {key} for keys in before]
    with pytest.raises(Conflict, match="erased"):
        shop.client.rebuild(FIRST)


def test_a_project_reads_its_applied_source_and_not_a_namesake(shop: LabeledShop) -> None:
    folder = write_project(shop.folder.with_name("garden"))
    file = folder / "models/churn/model.py"
    file.write_text(file.read_text().replace(FAMILY, "garden.churn"))
    acknowledge(folder, "garden", "unapplied-features:garden.inputs")
    shop.client.apply(folder)
    shop.client.ingest("garden/purchases", purchase_rows(0, 150))
    (folder / "definitions.py").write_text(DEFINITIONS.replace("lake.purchases", "lake.unapplied"))
    shop.client.train("garden.churn")
    trained, platform = version(1, "garden.churn"), open_platform()
    assert [*trained.lineage.snapshots] == ["lake.garden.purchases"]
    assert trained.target == "count() == 0 of purchases within 14d per customer_id"
    assert shop.client.predict_rows("garden.churn:1")["at"][0].as_py() == day(150)

    outsider = Identity("ann", {"shop": Role.OWNER}, "shop")
    with pytest.raises(Forbidden):
        select_entities(platform, outsider, trained, None)
    spec = {"service": "inputs", "label_sources": {"garden.purchases": ["at"]}}
    with pytest.raises(NotFound, match="refers to Source"):
        resolve_resources(platform, outsider, [make("ModelFamily", FAMILY, spec, project="shop")])


def test_served_features_get_window_labels(shop: LabeledShop) -> None:
    shop.train()
    rows, lake = training_rows().drop_columns(["__known_at"]), open_platform().lake()
    rows = rows.append_column("request_id", pa.array([f"r{i}" for i in range(len(rows))]))
    constants = {"row": 0, "family": FAMILY, "version": 1, "service": "inputs", "arm": ""}
    log = pa.Table.from_pylist([row | constants for row in rows.drop(["__label"]).to_pylist()])
    offers = rows.select(["at", "customer_id", "request_id"])
    for name, table in {table_name(FAMILY): log, "lake.offers": offers}.items():
        lake.create(TableSpec(name, table.schema))
        lake.append(name, table)
    shop.define("'lake.offers', time='at', served='request_id', label=churned")
    run = shop.train()
    served = pq.read_table(Path(run["page"]).with_name("served.parquet"))
    assert served["__label"].equals(rows["__label"])
    compared = shop.client.compare_runs(f"{FAMILY}:1", run)[1]
    assert (compared["value"], compared["rows"]) == (run["value"], len(run.predictions()))
    assert "lake.purchases" in version(2).lineage.snapshots
    assert shop.client.rebuild(f"{FAMILY}:2")["digest"] == run["digest"]


def test_tuned_and_imported_models_use_the_same_gaps(shop: LabeledShop, tmp_path: Path) -> None:
    import xgboost

    shop.client.tune(FAMILY, trials=2, max_depth="2..4")
    rows, file = training_rows().to_pandas(), tmp_path / "model.json"
    data = xgboost.DMatrix(rows[["habits__week", "habits__month"]], rows["__label"])
    xgboost.train({"objective": "binary:logistic", "nthread": 1}, data, 3).save_model(file)
    run = shop.client.import_model(FAMILY, file, learned_until=day(168) - timedelta(days=3))
    assert version(2).lineage.training_set == version(1).lineage.training_set
    assert any("its labels reach into the test period" in remark for remark in finding_texts(run))


def test_mistakes_are_reported_by_plan_and_train(shop: LabeledShop, tondo: Tondo) -> None:
    def plan(**changes: str) -> str:
        result = tondo("plan", write_project(shop.folder, **changes))
        return " ".join((result.out + result.err).split())

    assert f"{FAMILY}:" not in plan()
    assert "segments= needs the column 'kind'" in plan(options="segments=('kind',)")
    assert "RandomSplit(by='customer_id')" in plan(split="RandomSplit('at')")
    assert "shorter than every=1mo" in plan(spine="purchases, every='1mo', label=churned")
    shop.define("purchases, label=spend")
    with pytest.raises(BadInput, match=r"cannot train on the label sum.* of purchases within 14d"):
        shop.train()
    outcome = "f.count().where(f.col('kind').is_in(['food', 'Toys'])) > 0"
    shop.define(f"purchases, label=label({outcome})")
    assert any("'Toys'" in remark for remark in finding_texts(shop.train()))
