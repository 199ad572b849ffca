"""Definitions and models are written as a project that loads as the same objects."""

from dataclasses import replace
from datetime import UTC, date, datetime
from string import Template

import numpy as np
import pandas as pd
import pytest

import tondo.features as f
from tests.support.app.written_projects import assert_passes_ruff, round_trip
from tests.support.paths import ROOT
from tondo.app.projects.apply.service.loading.paths import load_library, load_path, load_paths
from tondo.app.projects.apply.service.writing import project_files
from tondo.training import CanvasModel, Gates, NaiveRules, RollingSplit, Spine
from tondo.training.writing.folder import write_files

SCHEMA = {"id": int, "amount": float, "at": datetime, "paid_at": datetime, "tags": list[str]}
CUSTOMER = f.Entity("customer", key="id", type=int)
ORDERS = f.Source("orders", table="lake.orders", event_time="at", schema=SCHEMA)
BUYING = f.FeatureView("buying", entity=CUSTOMER, source=ORDERS, features={"orders": f.count()})
LABEL = f.Label(ORDERS, f.count() == 0, within=f.days(14), on=CUSTOMER)
MODEL = CanvasModel(
    "shop.churn",
    service=[BUYING],
    spine=Spine(ORDERS, label=LABEL, every=f.days(7), anchor=datetime(2025, 1, 6, tzinfo=UTC)),
    split=RollingSplit(f.days(90), f.days(14), f.days(14)),
)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "name", ["flights", "prompts", "templates/classification", "templates/regression"]
)
def test_examples_are_rewritten_without_new_warnings(name, tmp_path):
    project, copy = ROOT / "examples" / name, tmp_path / "copy"
    if name.startswith("templates"):
        times = enumerate(("start", "validate", "test", "end"), start=1)
        values = {key: f"2025-0{month}-01T00:00:00+02:00" for month, key in times}
        values |= {"project": "shop", "framework": "xgboost"}
        files = {
            str(file.relative_to(project)): Template(file.read_text())
            .safe_substitute(values)
            .encode()
            for file in project.rglob("*.py")
        }
        write_files(project := tmp_path / "shop", files)
    text = round_trip(copy, *load_library(project).definitions(), *load_path(project).models)
    assert "from tondo" not in text
    assert {*load_paths([copy])[2]} <= {*load_paths([project])[2]}
    assert_passes_ruff(copy)


def test_a_model_brings_its_dependencies_and_a_deployment(tmp_path):
    round_trip(tmp_path, MODEL)
    resources, _, warnings = load_paths([tmp_path])
    assert not warnings
    assert {"Project/shop", "Deployment/churn"} <= {each.address for each in resources}
    text = (tmp_path / "models/churn/model.py").read_text()
    assert 'f.Label(orders, f.count() == 0, within=f.days(14), on="id")' in text
    assert "anchor=datetime(2025, 1, 6, tzinfo=UTC)" in text
    assert_passes_ruff(tmp_path)
    assert [*project_files("", [MODEL], deployments=False)] == [
        "definitions.py",
        "models/churn/model.py",
    ]


def test_models_may_hold_values_of_numpy_and_pandas(tmp_path):
    model = replace(
        MODEL,
        family="shop.weekly.churn",
        split=replace(MODEL.split, until=pd.Timestamp("2025-03-01", tz="Europe/Berlin")),
        parameters={"eta": np.float32(0.1), "max_depth": np.int64(3), "gamma": np.float64(1e-5)},
        gates=Gates(naive=NaiveRules(["id"], lag=f.days(1))),
        segments={"new": f.ref("buying:orders") < 2},
        half_life=f.days(30),
    )
    round_trip(tmp_path, MODEL, model)


def test_options_of_sources_and_services_are_kept(tmp_path):
    rules = f.Expect(
        {'is "paid"\n': f.col("amount") > 0}, daily=(1, 9), fresh=f.hours(1), keep=True
    )
    role = BUYING.as_("payer", {"id": "payer_id"})
    text = round_trip(
        tmp_path,
        f.Entity("everyone", tags=["a"], description='It\'s a \\ "long"\n text. ' * 12),
        f.Source("facts", table="lake.facts", schema={"s": str}, read_as={"s": {"?": None}}),
        f.Source("topic", table="lake.topic", event_time="at", stream="kafka://broker:9092/a"),
        f.Source("outside", at=f.Iceberg("a.b", "other"), event_time="at", lateness=0),
        replace(ORDERS, name="checked", expect=rules, keep=f.days(400), joins=[BUYING]),
        f.FeatureService("risk", [role], defaults={"payer:orders": 0}, lag=f.seconds(5)),
    )
    assert "__" not in text
    assert_passes_ruff(tmp_path)


def test_converted_units_are_written_as_durations(tmp_path):
    features = {
        "slow": f.mean(f.col("paid_at") - f.col("at") > f.hours(2)),
        "due": f.last(f.col("at")) + f.days(30),
        "age": (f.query_time() - f.last(f.col("at"))) / f.days(1),
        "early": f.count().where(f.col("at").date() < date(2025, 1, 1)),
    }
    text = round_trip(tmp_path, replace(BUYING, features=features))
    for code in ('("at") > f.hours(2)', '("at")) + f.days(30)', "/ f.days(1)", "date(2025, 1, 1)"):
        assert code in text


@pytest.mark.parametrize("name", ["class", "f", "datetime", "int", "Spine", "MODEL"])
def test_names_do_not_collide(name, tmp_path):
    entity, source = replace(CUSTOMER, name=name), replace(ORDERS, name=name)
    view = replace(BUYING, name=name, entity=entity, source=source)
    spine = MODEL.spine.map_sources(lambda _: source)
    round_trip(tmp_path, replace(MODEL, service=f.FeatureService(name, [view]), spine=spine))


def test_a_stale_object_is_reported_with_its_users():
    view = replace(BUYING, source=replace(ORDERS, event_id="id"))
    message = "source 'orders' .* different event_id=, in view 'buying' and model 'shop.churn'"
    with pytest.raises(f.DefinitionError, match=message) as error:
        project_files("", [replace(MODEL, service=[view])])
    assert "run their cells again" in error.value.hint
    assert project_files("", [MODEL, replace(ORDERS), MODEL]) == project_files("", [MODEL])


@pytest.mark.parametrize(
    ("objects", "message"),
    [
        ([LABEL], "type Label"),
        ([MODEL, replace(MODEL, rounds=1)], "one model per family"),
        ([replace(MODEL, parameters={"eta": object()})], "shop.churn.* type object"),
        ([replace(BUYING, features={"n": f.count()._as_expr()})], "features= would change"),
    ],
)
def test_what_cannot_be_written_is_refused(objects, message):
    with pytest.raises(f.TondoError, match=message):
        project_files("shop", objects)


def test_only_overwrite_replaces_a_different_file(tmp_path):
    (notes := tmp_path / "notes").write_text("mine")
    files = {"a/copy": notes, "b": b"1"}
    assert write_files(tmp_path, files) == write_files(tmp_path, files)
    with pytest.raises(f.Conflict, match="different b"):
        write_files(tmp_path, {"new": b"", "b": b"2"})
    with pytest.raises(f.Conflict, match="notes is a file"):
        write_files(tmp_path, {"new": b"", "notes/c": b""}, overwrite=True)
    write_files(tmp_path, {"b": b"2"}, overwrite=True)
    texts = {file.name: file.read_text() for file in tmp_path.rglob("*") if file.is_file()}
    assert texts == {"notes": "mine", "copy": "mine", "b": "2"}
