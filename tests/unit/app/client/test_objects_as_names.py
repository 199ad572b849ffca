"""Every method that takes a name gives the same result for the object that has the name."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo
import tondo.features as f
from tondo.app.errors import Conflict, NotFound, TondoError
from tondo.features.system.boundary import WrappedError
from tondo.training import CanvasModel, RandomSplit, Spine

pytestmark = [pytest.mark.thorough, pytest.mark.filterwarnings("ignore::UserWarning")]
START = datetime(2025, 1, 1, tzinfo=UTC)
END = START + timedelta(days=30)
SCHEMA = {"id": str, "at": datetime, "x": float, "y": float}
SPINE = [{"id": key, "n": 2.0, "event_time": END} for key in "abz"]


class World:
    """A project with a source and a view of each kind, beside one that uses the same names."""

    def __init__(self, folder: Path) -> None:
        random, self.folder = Random(0), folder
        self.rows = [
            {"id": random.choice("abc"), "at": START + timedelta(hours=n), "x": x, "y": 2 * x}
            for n in range(300)
            for x in [random.random()]
        ]
        pq.write_table(pa.Table.from_pylist(self.rows), folder / "rows.parquet")
        self.entity = f.Entity("customer", key="id")
        self.sources: dict[str, f.Source] = {}
        self.views: dict[str, f.FeatureView] = {}
        events = self._add("events", schema=SCHEMA)
        self._add("untyped")
        self._add("facts", event_time="", schema={"id": str, "x": float})
        self._add("streamed", schema=SCHEMA, stream="streamed")
        self._add("external", table="", schema=SCHEMA, at=f.Parquet(str(folder / "rows.parquet")))
        select = f.Select('SELECT id, "at", x FROM events', inputs={"events": events})
        self._add("derived", schema={"id": str, "at": datetime, "x": float}, derived=select)
        self._add("joined", schema=SCHEMA, joins=[self.views["facts"]])
        self.request = f.RequestView("r", request={"n": float}, features={"m": f.col("n") * 2})
        self.service = f.FeatureService("svc", [self.views["events"], self.views["facts"]])
        spine = Spine(events, label="y", label_delay=0)
        self.model = CanvasModel(
            family="p.m", service=self.service, spine=spine, answer="value", rounds=3,
            split=RandomSplit(by="x"),
        )  # fmt: skip
        other = tondo.open(folder / "home", project="other")
        other.apply(self.views["events"], self.views["facts"], self.service)
        self.store = store = tondo.open(folder / "home", project="p")
        store.apply(*self.sources.values())
        for kind in ("events", "untyped", "streamed", "joined"):
            store.ingest(self.sources[kind], self.rows)
        store.ingest(self.sources["facts"], [{"id": "a", "x": 1.0}, {"id": "b", "x": 2.0}])
        store.derive(self.sources["derived"])
        store.apply(*self.views.values(), self.request, self.model)
        store.promote(store.train(self.model, local=True), reason="test", force=True)
        for view in self.views.values():
            store.materialize(view)

    def _add(self, kind: str, **options: Any) -> f.Source:
        options = {"table": f"lake.{kind}", "event_time": "at", **options}
        source = self.sources[kind] = f.Source(kind, **options)
        self.views[kind] = f.FeatureView(
            f"{kind}_view", entity=self.entity, source=source, features={"x": f.last(f.col("x"))}
        )
        return source

    def pairs(self, role: str) -> list[tuple[Any, Any]]:
        """The objects that can stand in a role, each with the name that it stands for."""
        views = [*self.views.values(), self.request]
        pairs: dict[str, list[tuple[Any, Any]]] = {
            "source": [(each, each.name) for each in self.sources.values()],
            "table": [(each, each.table) for each in self.sources.values()],
            "view": [(each, each.name) for each in self.views.values()],
            "features": [
                *((each, f"{each.name}:*") for each in views),
                ([views[0], "facts_view:x"], "events_view:*,facts_view:x"),
                (self.service, "svc"),
            ],
            "service": [(self.service, "svc")],
            "entity": [(self.entity, "customer")],
            "model": [(self.model, "p.m")],
        }
        pairs["any"] = [*(pairs[n][0] for n in ("source", "view", "service", "entity", "model"))]
        kinds = ("Source", "FeatureView", "FeatureService", "Entity", "ModelFamily")
        named = [(kind, *pair) for kind, pair in zip(kinds, pairs["any"], strict=True)]
        pairs["address"] = [(each, f"{kind}/{name}") for kind, each, name in named]
        pairs["resource"] = [((kind, each), (kind, name)) for kind, each, name in named]
        return pairs[role]


def _request(features: Any) -> dict[str, Any]:
    is_request = getattr(features, "name", features) in ("r", "r:*")
    return {"request": {"n": 2.0}} if is_request else {"keys": {"id": "a"}}


Call = Callable[[World, Any], Any]
CALLS: dict[str, tuple[str, Call]] = {
    "preview": ("source", lambda w, x: w.store.preview(w.rows, x)["columns"]),
    "replay": ("source", lambda w, x: w.store.replay(x)),
    "resume": ("source", lambda w, x: w.store.resume(x)),
    "table_history": ("table", lambda w, x: w.store.table_history(x)),
    "maintain": ("table", lambda w, x: w.store.maintain(x, dry_run=True)),
    "materialize": ("view", lambda w, x: w.store.materialize(x)["view"]),
    "stats": ("view", lambda w, x: w.store.stats(x)["features"]),
    "join": ("features", lambda w, x: w.store.join(SPINE, x)),
    "get": ("features", lambda w, x: w.store.get(x, **_request(x))["values"]),
    "create_set": ("features", lambda w, x: w.store.create_set(SPINE, x).table()),
    "offline_views": ("service", lambda w, x: w.store.offline_views(x)),
    "check": ("service", lambda w, x: w.store.check(x)["service"]),
    "search_features": ("entity", lambda w, x: w.store.search_features(entity=x)),
    "search_features by source": ("source", lambda w, x: w.store.search_features(source=x)),
    "describe": ("any", lambda w, x: w.store.describe(x)),
    "resource": ("resource", lambda w, x: w.store.resource(*x)["spec"]),
    "audit": ("address", lambda w, x: w.store.audit(x)),
    "audit_reads": ("address", lambda w, x: w.store.audit_reads(x)),
    "silence": ("address", lambda w, x: w.store.silence(x, "0s")["resource"]),
    "predict_rows": ("model", lambda w, x: w.store.predict_rows(x, SPINE)["prediction"]),
    "compare_models": ("model", lambda w, x: w.store.compare_models(x, x)),
    "importances": ("model", lambda w, x: w.store.importances(x).to_dict()),
    "predict": ("model", lambda w, x: w.store.predict(x, {"id": "a"})),
    **{
        name: ("model", lambda w, x, name=name: getattr(w.store, name)(x))
        for name in ("aliases", "example", "label", "lineage", "model", "model_health", "models")
    },
    "runs": ("model", lambda w, x: w.store.runs(x)),
    "quality": ("model", lambda w, x: w.store.quality(x, until=END)),
}


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> World:
    return World(tmp_path_factory.mktemp("objects"))


def _outcome(call: Call, world: World, argument: Any) -> Any:
    try:
        return call(world, argument)
    except WrappedError:
        raise
    except TondoError as error:
        return type(error)


@pytest.mark.parametrize("method", CALLS)
def test_an_object_gives_the_same_result_as_its_name(world: World, method: str) -> None:
    role, call = CALLS[method]
    outcomes = [[_outcome(call, world, each) for each in pair] for pair in world.pairs(role)]
    for pair, (by_object, by_name) in zip(world.pairs(role), outcomes, strict=True):
        assert by_object == by_name, pair[1]
    needs_platform = method in ("predict", "example", "replay", "resume", "quality", "check")
    assert needs_platform or not isinstance(outcomes[0][1], type)


def test_every_parameter_for_a_name_is_declared_to_take_objects() -> None:
    names = {"source", "view", "service", "features", "family", "entity", "table", "ref", "model"}
    names_only = {
        f"{method}({name})"
        for method, function in inspect.getmembers(tondo.Store, inspect.isfunction)
        for name, parameter in inspect.signature(function).parameters.items()
        if name in names and method[0] != "_" and parameter.annotation in ("str", "str | None")
    }
    assert names_only == {"start_training(model)"}  # it takes the fields of a raw request


def test_an_object_that_is_not_the_applied_one_is_refused(world: World) -> None:
    options = {"entity": world.entity, "source": world.sources["events"]}
    changed = f.FeatureView("events_view", features={"x": f.first(f.col("x"))}, **options)
    with pytest.raises(Conflict, match="differs from the applied one"):
        world.store.get(changed, {"id": "a"})
    new = f.FeatureView("new", features={"n": f.count()}, **options)
    with pytest.raises(NotFound, match="not applied"):
        world.store.create_set(SPINE, new)
    world.store.apply(new)  # as the hint says
    assert world.store.create_set(SPINE, new).table()["new__n"].to_pylist()[2] == 0
    world.store.delete("FeatureView", new)
