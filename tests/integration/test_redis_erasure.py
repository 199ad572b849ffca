"""Views in Redis are built from the right home, also by erasures and after a restore."""

import json

import pytest

from tests.servers.redis import redis_server
from tondo import open as open_store
from tondo.features.errors import Conflict

pytestmark = pytest.mark.redis

DEFINITIONS = """
import tondo.features as f

orders = f.Source("orders", table="lake.orders", event_time="t",
                  schema={"customer": str, "shop": str, "t": "time"})
buying, selling = (
    f.FeatureView(name, entity=f.Entity(key, key=key), source=orders, features={"n": f.count()})
    for name, key in [("buying", "customer"), ("selling", "shop")]
)
"""
ERASE = ("features", "erase", "customer", "--key", "customer=a", "--yes", "-o", "json")


def load(*customers):
    store = open_store()
    store.ingest(
        "orders", [{"customer": c, "shop": "s", "t": "2025-01-01T00:00Z"} for c in customers]
    )
    store.materialize("selling")


def orders_of_shop():
    return open_store().get("selling:n", {"shop": "s"})["values"]["selling__n"]


@pytest.fixture(autouse=True)
def shop(tondo_home, tmp_path, monkeypatch):
    (project := tmp_path / "shop").mkdir()
    (project / "definitions.py").write_text(DEFINITIONS)
    with redis_server(tmp_path) as server:
        monkeypatch.setenv("TONDO_ONLINE_STORE", "redis")
        monkeypatch.setenv("TONDO_ONLINE_REDIS_URL", server.url)
        open_store().apply(project)
        load("a", "b")
        yield


def test_a_former_home_leaves_the_server_alone(tondo, tondo_home, tmp_path, monkeypatch):
    assert tondo("backup", str(tmp_path / "backups")).code == 0
    assert tondo("restore", str(tmp_path / "backups")).code == 0
    load("c", "d")
    assert tondo(*ERASE).code == 1
    with monkeypatch.context() as patch:
        patch.setenv("TONDO_HOME", str(next(tondo_home.parent.glob("*.before-*"))))
        assert tondo(*ERASE).code == 0
        assert "replaced by a restore" in tondo("features", "materialize", "selling").err
    assert orders_of_shop() == 3


def test_a_view_that_has_yet_to_move_is_rebuilt(tondo, monkeypatch):
    monkeypatch.setenv("TONDO_ONLINE_OTHER_STORES", "embedded")
    monkeypatch.setenv("TONDO_ONLINE_PLACEMENT", "selling=embedded")
    assert json.loads(tondo(*ERASE).out)["rebuiltViews"] == ["selling"]
    assert orders_of_shop() == 1


def test_another_installation_cannot_overwrite_a_view_by_accident(tondo, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TONDO_HOME", str(tmp_path / "staging"))
        open_store().apply(tmp_path / "shop")
        with pytest.raises(Conflict, match="another installation"):
            load("x")
        assert "not in this lake" in tondo("doctor").out
    assert orders_of_shop() == 2
    assert "not in this lake" not in tondo("doctor").out
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "staging"))
    assert tondo("features", "materialize", "selling", "--full").code == 0
    assert orders_of_shop() == 1


def test_views_that_are_ahead_of_a_restored_lake_are_reported(tondo, tmp_path):
    assert tondo("backup", str(tmp_path / "backups")).code == 0
    load("c")
    assert "until you materialize" in tondo("restore", str(tmp_path / "backups")).err
    assert "view selling were built from data that is not in this lake" in tondo("doctor").out
    open_store().materialize("selling")
    assert orders_of_shop() == 2
