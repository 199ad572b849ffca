"""Definitions and models work as objects, and training them leaves the applied ones alone."""

from __future__ import annotations

import warnings
from dataclasses import replace

import pyarrow.parquet as pq
import pytest

import tondo as python_api
import tondo.features as f
from tests.support.app.labeled_shop import FAMILY, LabeledShop, day, purchase_rows
from tests.support.findings.texts import finding_texts
from tests.support.loopback import on_port
from tondo.app.api.application import build_app
from tondo.app.errors import Conflict, DefinitionError, NotFound, TondoError
from tondo.app.installation.compose import open_platform
from tondo.app.models.registry.service.pruning import plan_pruning
from tondo.app.models.runs.service import training
from tondo.features.system.progress import ignore_progress
from tondo.training import CanvasModel, Label, RollingSplit, Spine

ROWS = purchase_rows()
CUSTOMER = f.Entity("customer", key="customer_id", type=int)
PURCHASES = f.Source.from_frame("purchases", ROWS, event_time="at")
QUERIES = [{"customer_id": key, "at": day(190)} for key in range(80)]


def habits(days=30, source=PURCHASES, name="habits"):
    features = {"week": f.count().over(f.days(7)), "month": f.count().over(f.days(days))}
    return f.FeatureView(name, entity=CUSTOMER, source=source, features=features)


def churn(service, source=PURCHASES, family=FAMILY):
    label = Label(source, f.count() == 0, within=f.days(14), on=CUSTOMER)
    spine = Spine(source, every=f.days(7), active_within=f.days(30), label=label)
    split = RollingSplit(f.days(70), f.days(14), f.days(21))
    return CanvasModel(family, service, spine, split, rounds=8, parameters={"max_depth": 2})


def applied():
    with open_platform().catalog() as catalog:
        return {s.resource.address: s.version for s in catalog.list() if s.resource.kind != "Run"}


def scores(store, run):
    rows = store.predict_rows(f"{run['family']}:{run['version']}", QUERIES, time="at")
    return rows["prediction"].to_pylist()


@pytest.fixture
def store(tmp_path, monkeypatch):
    (tmp_path / "My notebooks").mkdir()
    monkeypatch.chdir(tmp_path / "My notebooks")
    return python_api.open()


@pytest.fixture
def shop(store, tmp_path):
    return LabeledShop.create(store, tmp_path / "shop")


def test_ingest_applies_a_new_source_but_never_changes_one(store):
    assert store.ingest(PURCHASES, ROWS)["rows"] == ROWS.num_rows
    assert store.ingest(PURCHASES, ROWS)["nothingToDo"]
    assert store.resource("Source", "purchases")["metadata"]["project"] == "My_notebooks"
    with pytest.raises(Conflict, match="differs from the applied"):
        store.ingest(replace(PURCHASES, lateness=f.days(3)), ROWS)
    with pytest.raises(NotFound, match="FeatureView/habits is not applied"):
        store.materialize(habits())
    assert applied() == {"Source/purchases": 1}


def test_applying_a_view_updates_its_service_and_deletes_nothing(store, shop):
    before = applied()
    assert not finding_texts(store.apply(habits()))
    assert applied() == before
    (warning,) = finding_texts(store.apply(habits(60)))
    assert "definitions.py, so applying that file will undo it" in warning
    assert applied().keys() == before.keys()
    assert open_platform().library().service("inputs").views == (habits(60),)
    with pytest.raises(Conflict, match="FeatureView/habits differs"):
        store.materialize(habits())


def test_a_draft_that_cannot_be_trained_creates_nothing(store):
    with pytest.raises(Conflict, match="Source/purchases has no rows"):
        store.train(churn([habits()]))
    store.ingest(PURCHASES, ROWS)
    late = replace(PURCHASES, lateness=f.days(3))
    with pytest.raises(Conflict, match="differs from the applied"):
        store.train(churn([habits(source=late)], late))
    with pytest.raises(DefinitionError, match="conflicting definitions"):
        store.train(churn([habits()], late))
    with pytest.raises(Conflict, match="before its features are applied"):
        store.train(churn([habits()]), promote=True)
    assert [*applied()] == ["Source/purchases"]
    assert not store.runs()


@pytest.mark.thorough
def test_a_draft_replaces_an_applied_view_only_in_its_own_run(store, shop):
    before, model = applied(), churn(f.FeatureService("inputs", [habits(60)]))
    run = store.train(model)
    assert run["features"] == {"habits": habits(60).fingerprint}
    folder = open_platform().home.training_sets / run["data"]["training_set"]
    joined = pq.read_table(folder / "data.parquet")
    events = ROWS.to_pandas()
    for row in joined.to_pylist()[::40]:
        ages = (
            row["at"] - events["at"][events.customer_id == row["customer_id"]]
        ).dt.total_seconds()
        assert row["habits__month"] == ((ages > 0) & (ages <= 60 * 86_400)).sum()
    assert shop.train()["features"] == {"habits": habits().fingerprint}
    assert applied() == before
    with pytest.raises(Conflict, match="before its features are applied"):
        store.promote(f"{FAMILY}:1")
    store.apply(model)
    assert store.promote(f"{FAMILY}:1")["to"] == 1


@pytest.mark.thorough
def test_the_written_project_trains_to_the_same_predictions(store, tmp_path):
    store.ingest(PURCHASES, ROWS, replace="all")
    model = churn([habits(), habits(90, name="long")])
    run, backtest = store.train(model), store.backtest(model, every="28d")
    assert {*applied()} == {"Source/purchases", "Entity/customer", f"ModelFamily/{FAMILY}"}
    assert store.rebuild(f"{FAMILY}:1")["digest"] == run["digest"]
    assert store.overview()
    assert "hindsight" not in {finding["code"] for finding in backtest["findings"]}
    assert not finding_texts(store.write_project("shop", model))

    other = python_api.open(tmp_path / "other")
    with warnings.catch_warnings(action="error"):
        other.apply("shop")
    other.ingest("purchases", ROWS)
    again = other.train(FAMILY)
    assert again["features"] == run["features"]
    assert scores(other, again) == scores(store, run)
    assert len({*scores(store, run)}) > 3
    assert other.backtest(FAMILY, every="28d")["conclusion"] == backtest["conclusion"]


@pytest.mark.thorough
def test_training_by_name_uses_the_promoted_draft_and_not_a_later_one(store):
    store.ingest(PURCHASES, ROWS)
    store.apply(*(model := churn([habits()])).services)
    store.train(model)
    with pytest.raises(NotFound, match="pass the model object"):
        store.train(FAMILY)
    store.promote(f"{FAMILY}:1")
    store.tune(replace(model, rounds=3), trials=2, method="random", max_depth="2..4")
    assert store.train(FAMILY, local=True)["parameters"]["rounds"] == 8


@pytest.mark.thorough
def test_drafts_do_not_displace_the_versions_that_pruning_keeps(store, shop):
    shop.train()
    for days in (60, 90):
        store.train(churn(f.FeatureService("inputs", [habits(days)])))
    plan = plan_pruning(open_platform(), keep=1, older_than=0)
    assert [each.version.version for each in plan.versions_to_prune] == [2]


def test_writing_a_part_of_a_project_warns_about_the_rest(store, shop):
    (warning,) = finding_texts(
        store.write_project("part", churn(f.FeatureService("inputs", habits())))
    )
    assert "would delete Source/visits" in warning


@pytest.mark.thorough
def test_an_erasure_reaches_the_rows_of_drafts(store, tondo, tondo_home):
    def files_with_customer():
        files = [p for p in tondo_home.rglob("*.parquet") if "artifacts" not in p.parts]
        columns = {p: pq.ParquetFile(p).read().to_pydict().get("customer_id", ()) for p in files}
        return {p.relative_to(tondo_home).parts[0] for p, keys in columns.items() if 7 in keys}

    store.ingest(PURCHASES, ROWS)
    store.train(churn([habits()]))
    assert files_with_customer() >= {"lake", "training-sets"}
    erasure = tondo("features", "erase", "customer", "--key", "customer_id=7", "--yes")
    assert erasure.code == 0, erasure
    assert not files_with_customer()


@pytest.mark.thorough
def test_remote_drafts_need_the_usual_roles_and_stay_in_their_project(store, shop, monkeypatch):
    """The other team has taken the short names, and the job runs in the server's thread."""
    platform = open_platform()
    monkeypatch.setattr(training, "start", lambda *a: training.run_in_process(*a, ignore_progress))
    python_api.open(project="risk").ingest(PURCHASES, purchase_rows(seed=1))
    model = churn(f.FeatureService("inputs", [habits(60)]), family="risk.churn")
    with on_port(build_app(platform)) as port:

        def connect(role, project=""):
            key = platform.keys().create(role + project, role=role, projects=["risk"])
            return python_api.connect(f"http://127.0.0.1:{port}", key, project=project)

        before, owner = applied(), connect("owner")
        for client in (connect("viewer"), connect("developer"), connect("owner", "shop")):
            with pytest.raises(TondoError, match=r"role|access"):
                client.train(model)
        theirs = replace(PURCHASES, name="theirs", table="lake.purchases")
        assert applied() == before
        run = owner.train(churn([habits(source=theirs)], family="risk.churn"))
        assert [*run["data"]["snapshots"]] == ["lake.risk.purchases"]
        run = owner.train(model)
        assert before.items() <= applied().items()
        owner.apply(model)
        assert owner.promote(f"risk.churn:{run['version']}")["to"] == 2
