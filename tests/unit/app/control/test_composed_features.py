"""An aggregation inside an expression is treated like a named one, under the feature's name."""

from __future__ import annotations

from dataclasses import replace

import pyarrow.parquet as pq
import pytest
import yaml

import tondo as python_api
import tondo.features as f
from tests.support.app.direct_erasure import erase, parse_subject
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.control.warnings.topics import topic_warnings
from tondo.app.data.discovery.service.lineage import lineage_edges
from tondo.app.data.discovery.service.rows import feature_listing_rows
from tondo.app.installation.compose import open_platform
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.mistakes.features import definition_warnings
from tondo.features.definitions.mistakes.units import bare_number_warnings
from tondo.features.definitions.serial import to_data, uses_zones
from tondo.features.offline.checks.empty_features import expired_features

SCHEMA = {"shop": str, "a": float, "b": float, "paid": bool, "at": "time"}
SOURCE = f.Source("orders", table="lake.orders", event_time="at", schema=SCHEMA)
A, B, WEEK = f.col("a"), f.col("b"), f.days(7)


def view(source=SOURCE, **features):
    return f.FeatureView("v", entity=f.Entity("shop", "shop"), source=source, features=features)


def warnings_of(feature):
    definition = view(replace(SOURCE, stream="kafka://broker:9092/o", available_at=""), x=feature)
    resource = resource_from_definition(definition)
    return [
        *definition_warnings([(resource.address, resource.definition)]),
        *topic_warnings(definition),
        *bare_number_warnings(definition),
    ]


@pytest.mark.parametrize(
    "aggregation",
    [
        f.count(A > 1),
        f.count(f.col("paid")),
        f.mean(f.lit(1)),
        f.count().where((A > 2) & (A < 1)),
        f.distinct(f.when(A > 1, "shop", "none")),
        f.last(A),
        f.count().over(30 * 86_400_000),
    ],
)
def test_nesting_loses_no_warning(aggregation):
    assert warnings_of(aggregation / f.count()) == warnings_of(aggregation) != []


def test_a_hidden_case_over_an_aggregation_is_reported():
    cases = f.when(f.count() > 1).then(1).when(f.count() > 5).then(2).otherwise(0)
    assert "never reaches the case" in str(warnings_of(cases)[0])


def test_lineage_listings_and_remarks_name_the_feature():
    definition = view(total=f.sum(A).over(WEEK), ratio=f.sum(A).over(WEEK) / f.sum(B).over(WEEK))
    edges = lineage_edges(resource_from_definition(definition))
    inputs = [node for reader, node in edges if reader == "feature/v:ratio"]
    assert inputs == ["events/v", "column/orders.a", "column/orders.b"]
    _, row = feature_listing_rows(f.Library(), definition)
    assert (row["columns"], row["window"], row["dtype"]) == (["a", "b"], WEEK, "float")
    assert expired_features(definition, 0, f.days(9)) == ["total", "ratio"]


@pytest.mark.parametrize(
    "options",
    [{"keep": WEEK}, {"before_image": "paid"}, {"event_time": "", "available_at": ""}, {}],
)
def test_errors_name_the_feature(options):
    with pytest.raises(f.DefinitionError, match="ratio") as caught:
        view(replace(SOURCE, **options), ratio=f.max(A) / 2, other=f.ref("ratio1"))
    assert "#" not in str(caught.value)


def test_a_time_zone_is_found_anywhere_in_a_plan():
    def has_zone(member):
        return uses_zones(to_data(f.resolve(f.Library(), f.FeatureService("s", [member]))))

    local, plain = f.col("at").in_zone("Europe/Paris"), view(x=f.count())
    assert not has_zone(plain)
    assert has_zone(view(x=f.count().where(local.hour() < 6) / f.count()))
    assert has_zone(view(x=f.count().by(local.truncate("day"))))
    assert has_zone(replace(plain, key={"shop": local.strftime("%Y")}))
    assert has_zone(plain.as_("r", key={"shop": local.hour().cast(str)}))


DEFINITIONS = """
import tondo.features as f

orders = f.Source("orders", table="lake.orders", event_time="t",
                  schema={"customer": int, "shop": str, "t": "time"})
buying = f.FeatureView("buying", entity=f.Entity("customer", "customer", int), source=orders,
                       features={"n": f.count()})
selling = f.FeatureView("selling", entity=f.Entity("shop", "shop"), source=orders, features={
    "buyer": f.last(f.col("customer"), k=3)[0].fill_null(-1),
    "buyers": f.last(f.col("customer"), k=3).length(),
})
"""


@pytest.fixture
def project(tmp_path):
    (folder := tmp_path / "shop").mkdir()
    (folder / "definitions.py").write_text(DEFINITIONS)
    python_api.open().apply(folder)
    return folder


def test_a_composed_view_is_compared_and_round_trips(project, tondo):
    document = yaml.safe_load(tondo("get", "FeatureView", "selling", "-o", "yaml").out)
    buyer = from_data(document["spec"]).features["buyer"]
    assert to_data(buyer) == to_data(f.last(f.col("customer"), k=3)[0].fill_null(-1))
    changes = python_api.open().plan(project)["changes"]
    assert {change["action"] for change in changes} == {"unchanged"}
    (project / "definitions.py").write_text(DEFINITIONS.replace("k=3)[", "k=20)["))
    text = tondo("diff", project).out
    assert text.count("k=20") == 1
    assert "#" not in text


def test_erasure_finds_a_numeric_key_that_a_nested_aggregation_returns(project):
    store, platform = python_api.open(), open_platform()
    store.ingest("orders", {"customer": [1, 5], "shop": ["a", "b"], "t": ["2025-01-01T00:00Z"] * 2})
    store.materialize("selling")
    spine = {"shop": ["a", "b"], "event_time": ["2025-01-02T00:00Z"] * 2}
    path = store.create_set(spine, "selling:*").path
    subject = parse_subject(platform.library(), "customer", {"customer": "1"})
    report = erase(platform, platform.library(), subject, lambda *_: None)
    assert report["complete"]
    assert "#" not in str(report)
    # The other row has 1 as a length, which is not the key.
    assert pq.read_table(path)["selling__buyer"].drop_null().to_pylist() == [5]
    assert store.get("selling:buyer", {"shop": "a"})["values"] == {"selling__buyer": -1}
