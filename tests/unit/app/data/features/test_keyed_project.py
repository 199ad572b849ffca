"""A project with computed keys, from applying it to erasing an entity."""

import pickle
from dataclasses import replace

import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.findings.texts import finding_texts
from tondo import open as open_store
from tondo.app.catalog.definitions import service_view_names
from tondo.app.data.features.service.online import read_online_features
from tondo.app.data.features.service.served_log import load_version_plan
from tondo.app.errors import BadInput
from tondo.app.installation.compose import open_platform
from tondo.app.serving.deployments.service.examples import optional_field_remarks

DEFINITIONS = """
import tondo.features as f

user, city = f.Entity("user", key="user"), f.Entity("city", key="city")
users = f.Source("users", table="lake.users")
orders = f.Source("orders", table="lake.orders", event_time="t",
                  schema={"buyer": str, "town": str, "t": "time"})
count = {"n": f.count()}
profile = f.FeatureView("profile", entity=user, source=users,
                        features={"city": f.last(f.col("home"))})
resident = f.FeatureView("resident", entity=city, source=users, key={"city": f.col("home").lower()},
                         features={"age": f.last(f.col("age"))})
buying = f.FeatureView("buying", entity=user, source=orders, key={"user": "buyer"}, features=count)
cities = f.FeatureView("cities", entity=city, source=orders, features=count,
                       key={"city": f.col("town").lower()})
daily = f.FeatureView("daily", entity=f.Entity("user_day", key=["user", "day"], type=[str, int]),
                      source=orders, key={"user": "buyer", "day": f.col("t").day()}, features=count)
total = f.FeatureView("total", entity=f.Entity("everyone"), source=orders, features=count)
risk = f.FeatureService("risk", [
    cities.as_("home", key={"city": f.ref("profile:city")}), buying, total,
    daily.as_("first", key={"day": f.lit(1)}),
])
"""
DAY_1, DAY_2 = "2025-01-01T00:00:00Z", "2025-01-02T00:00:00Z"
EXPECTED = {"home__n": 2, "buying__n": 1, "total__n": 3, "first__n": 1}


def apply(folder):
    folder.mkdir()
    (folder / "definitions.py").write_text(DEFINITIONS)
    open_store().apply(folder)


@pytest.fixture
def store(tondo_home, tmp_path):
    apply(tmp_path / "shop")
    store = open_store()
    store.ingest("users", [{"user": "annika", "home": "oslo", "age": 30}])
    orders = [("annika", "Oslo"), ("bob", "OSLO"), ("bob", "Rome")]
    store.ingest("orders", [{"buyer": b, "town": town, "t": DAY_1} for b, town in orders])
    for view in ("profile", "resident", "buying", "cities", "daily", "total"):
        store.materialize(view)
    return store


@pytest.mark.thorough
def test_reads_joins_and_loads_use_the_computed_keys(store, tondo, tmp_path):
    row = {"user": "annika", "event_time": DAY_2}
    for at in (None, DAY_2):
        assert store.get("risk", {"user": "annika"}, at=at)["values"] == EXPECTED
        assert store.get("total:n", at=at)["values"] == {"total__n": 3}
    assert store.join([row], "risk").select([*EXPECTED]).to_pylist() == [EXPECTED]
    assert store.join([{"event_time": DAY_2}], "total:n")["total__n"].to_pylist() == [3]
    out = tmp_path / "dated.parquet"
    result = tondo(
        "features", "join", "--features", "risk", "--from", DAY_1, "--until", DAY_2, "--out", out
    )
    assert result.code == 0, result.err
    assert pq.read_table(out).sort_by("user")["home__n"].to_pylist() == [2, None]
    for view in ("total", "daily"):
        result = tondo("features", "stats", view)
        assert result.code == 0, result.err

    homes = {"c": "Rome", "d": "ROME", "e": None}
    users = [{"user": u, "home": h, "age": 1} for u, h in homes.items()]
    report = str(finding_texts(store.ingest("users", users)))
    assert "resident ignores 1 row whose key city is null" in report
    assert "resident ignores 1 row with the same city" in report
    store.ingest("orders", [{"buyer": "c", "town": "oslO", "t": DAY_2}])
    for view in ("cities", "total"):
        store.materialize(view)
    assert store.get("risk", {"user": "annika"})["values"] == EXPECTED | {
        "home__n": 3,
        "total__n": 4,
    }


def test_a_key_refers_to_the_view_of_its_own_project(tondo_home, tmp_path):
    apply(tmp_path / "shop")
    apply(tmp_path / "garden")
    names = service_view_names(open_platform(None).library().service("garden.risk"))
    assert names == {f"garden.{n}" for n in ("profile", "cities", "buying", "total", "daily")}


@pytest.mark.thorough
def test_erasure_cleans_computed_keys_or_reports_what_remains(store):
    platform = open_platform(None)
    store.create_training_set([{"user": "annika", "event_time": DAY_2}], "risk")

    def erase_entity(name, **key):
        subject = parse_subject(platform.library(), name, key)
        return erase(platform, platform.library(), subject, lambda *_: None)

    assert erase_entity("user", user="annika")["left"] == []
    values = store.get("risk", {"user": "annika"})["values"]
    assert values == {"home__n": None, "buying__n": 0, "total__n": 2, "first__n": 0}
    assert store.get("cities:n", {"city": "oslo"})["values"] == {"cities__n": 1}
    assert "view cities computes the key" in str(erase_entity("city", city="rome")["left"])
    with pytest.raises(BadInput, match="has no key"):
        erase_entity("everyone")


MODEL = """
from tondo.training import CanvasModel, RandomSplit, Spine

MODEL = CanvasModel(family="shop.risk", service="risk", split=RandomSplit(by="id"), rounds=3,
                    spine=Spine("lake.labels", time="t", label="bad"))
"""
LABELS = """
labels = f.Source("labels", table="lake.labels", event_time="t", event_id="id",
                  schema={"id": int, "user": str, "t": "time", "bad": bool})
seen = f.FeatureView("seen", entity=user, source=labels,
                     features={"n": f.count().including_request()})
from dataclasses import replace
risk = replace(risk, views=[*risk.views, seen])
"""


@pytest.mark.thorough
@pytest.mark.usefixtures("no_plots")
def test_a_model_package_carries_its_computed_keys(store, tmp_path):
    project = tmp_path / "shop"
    (project / "models" / "risk").mkdir(parents=True)
    (project / "models" / "risk" / "model.py").write_text(MODEL)
    (project / "definitions.py").write_text(DEFINITIONS + LABELS)
    store.apply(project)
    users = enumerate(["annika", "bob"] * 100)
    store.ingest("labels", [{"id": i, "user": u, "t": DAY_2, "bad": u == "bob"} for i, u in users])
    store.train("shop.risk", project=project, local=True)
    platform = open_platform(None)
    with platform.gallery() as gallery:
        plan = load_version_plan(platform.artifacts(), gallery, ("shop.risk", 1))
        (remark,) = optional_field_remarks(platform, gallery.get("shop.risk", 1))
    assert "its id (id)" in str(remark)
    assert store.describe("risk")["optionalEventId"] == {"id": "int"}
    plan = pickle.loads(pickle.dumps(plan))  # as for a Ray task
    result = read_online_features(platform, plan, [{"user": "annika"}], None, explain=True)[0]
    assert result["values"]["home__n"] == 2


def test_unapplied_views_count_the_request_under_a_computed_key(store):
    cities = open_platform(None).library().any_view("cities")
    features = {"n": f.count().over(f.days(7)).including_request()}
    draft = replace(cities, name="draft", features=features)
    everyone = replace(draft, name="all", entity=f.Entity("everyone"), key={})
    views = [draft.as_("home", key=draft.key), everyone]
    (town,) = store.join([{"user": "annika", "event_time": DAY_2}], "profile:city")["profile__city"]
    spine = [{"town": name, "event_time": DAY_2} for name in (town.as_py().upper(), None)]
    result = store.join(spine, views)
    assert result.select(["home__n", "all__n"]).to_pydict() == {
        "home__n": [3, None],
        "all__n": [4, 4],
    }
