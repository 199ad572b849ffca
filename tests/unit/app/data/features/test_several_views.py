"""Loading several views at once, and the placement setting."""

import threading
from pathlib import Path

import pytest

from tondo.app.data.features.service.concurrent_loads import load_concurrently
from tondo.app.data.features.service.placement import placement_problems
from tondo.app.errors import SettingsError
from tondo.app.installation.compose import open_platform
from tondo.app.installation.settings import load_settings, single_node_settings

DEFINITIONS = """
from tondo.features import Entity, FeatureService, FeatureView, Source, col, last

item, schema = Entity("item", key="item"), {"item": str, "at": "time"}
offers = Source("offers", table="lake.offers", stream="offers", event_time="at",
                schema=schema | {"price": float})
prices = FeatureView("prices", entity=item, source=offers, features={"price": last(col("price"))})
sales = Source("sales", table="lake.sales", stream="sales", event_time="at", schema=schema,
               joins=[prices])
paid = FeatureView("paid", entity=item, source=sales, features={"last": last(col("prices__price"))})
both = FeatureService("both", [prices, paid])
"""


def test_loads_overlap_up_to_the_limit():
    barrier, started_views = threading.Barrier(2, timeout=30), []

    def load(view):
        started_views.append(view)
        barrier.wait()
        return view.upper()

    results = {}
    for view, future in load_concurrently("abcdef", load, 2):
        assert len(started_views) - len(results) <= 2
        results[view] = future.result()
    assert results == dict(zip("abcdef", "ABCDEF", strict=True))


def test_a_failure_does_not_stop_joined_views(tondo, shop, monkeypatch):
    monkeypatch.setenv("TONDO_ONLINE_PLACEMENT", "prises=embedded")
    (shop / "definitions.py").write_text(DEFINITIONS)
    assert tondo("apply", shop, "--yes").code == 0
    Path("offers.csv").write_text("item,at,price\na,2020-01-01T00:00:00Z,2.5\n")
    Path("sales.csv").write_text("item,at\na,2020-01-02T00:00:00Z\n")
    for source in ("offers", "sales"):
        assert tondo("features", "ingest", source, f"{source}.csv", "--stream").code == 0
    run = tondo("features", "materialize", "nope", "paid", "prices", "paid", "-o", "json")
    assert (run.code, "1 of 3 views failed: nope" in run.err) == (1, True), run.err
    assert [result["view"].partition("@")[0] for result in run.data] == ["paid", "prices"]
    values = tondo("features", "get", "both", "--key", "item=a", "-o", "json").data["values"]
    assert list(values.values()) == [2.5, 2.5]
    assert "online.placement lists a view that does not exist" in run.err
    (problem,) = placement_problems(open_platform())
    assert "'prises'" in problem.message
    assert "prices" in problem.hint


def test_placement_can_be_a_yaml_mapping(tmp_path):
    file = tmp_path / "settings.yaml"
    file.write_text("online: {store: redis, other_stores: [embedded], placement: {a: embedded}}")
    settings = load_settings(file, {})
    assert settings.online.store_by_view == {"a": "embedded"}
    assert "online.other_stores" in single_node_settings(settings)


@pytest.mark.parametrize(
    ("placement", "message"),
    [
        ("a", "view=store pairs"),
        ("a=reddis", "unknown store 'reddis'"),
        ("a=redis", "add it to other_stores"),
        ("a=embedded,a=embedded", "twice"),
    ],
)
def test_invalid_placement_is_rejected(placement, message):
    with pytest.raises(SettingsError, match=message):
        load_settings(None, {"TONDO_ONLINE_PLACEMENT": placement})
