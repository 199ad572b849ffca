"""Recommendations from a replica in this process, on a real store and with a real log."""

from __future__ import annotations

import asyncio
import shutil
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import jsonschema
import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo
from tests.support.app.bookshop import (
    BY_TOWERS,
    FAMILY,
    USERS,
    Bookshop,
    day,
    tables,
    write_project,
)
from tests.support.app.installation import assert_eventually
from tests.support.app.live_labels import start_experiment
from tests.support.asgi_client import replies
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.monitoring.quality.service.input_ledger import InputLedger
from tondo.app.monitoring.quality.service.live_quality import EvaluationPeriod, read_prediction_logs
from tondo.app.monitoring.quality.service.outcome_versions import log_outcomes
from tondo.app.monitoring.quality.service.outcomes import load_live_model
from tondo.features import Entity, ref
from tondo.features.definitions.library import resolve
from tondo.features.definitions.subject import Subject
from tondo.features.durations import MINUTE
from tondo.features.errors import BadInput, Unavailable
from tondo.features.offline.join import create_local_join
from tondo.features.online.reads.erasure_mask import StaleView, ViewMask
from tondo.features.online.view_ids import view_id
from tondo.serving.arms.split import Split
from tondo.serving.inputs.arrow import ARROW_MEDIA_TYPE, write_arrow_stream
from tondo.serving.inputs.call import Call
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.cache import ModelCache
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.loader import ReplicaLoader
from tondo.serving.models.slots import ModelSlots
from tondo.serving.monitoring.metrics import NullExporter, NullMetrics
from tondo.serving.openapi import build_openapi_document
from tondo.serving.prediction_logs.buffer import NullPredictionLog
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter
from tondo.serving.predictor import Predictor
from tondo.serving.web.access import OpenAccess
from tondo.serving.web.shell import PredictionApp
from tondo.training import Candidates, Nearest, Spine
from tondo.training.candidates.resolution import resolve_candidates
from tondo.training.candidates.retriever import Retriever, pair_rows
from tondo.training.package import Package, load_package
from tondo.training.package.candidates.stored import publish_index
from tondo.training.package.candidates.writing import add_candidates

pytestmark = pytest.mark.thorough
AT, ROWS, PATH = day(70), tables(), "/v1/models/top/predict"
AT_US = int(AT.timestamp()) * 10**6
NEAREST = Nearest(query="reader:vec", items="book:vec", count=10, score="similarity")
STOCK, SAME_GENRE = ref("book:stock"), ref("book:genre") == ref("reader:genre")
RESOURCES = """
{apiVersion: tondo/v1, kind: Deployment, metadata: {name: top},
 spec: {family: books.top, model: top, version: 1}}
---
{apiVersion: tondo/v1, kind: Monitor, metadata: {name: served},
 spec: {family: books.top, rows: served, min_rows: 20, window: 4d}}
---
{apiVersion: tondo/v1, kind: Monitor, metadata: {name: labelled},
 spec: {family: books.top, min_rows: 20, window: 7d, segment: "reader:genre"}}
---
{apiVersion: tondo/v1, kind: Experiment, metadata: {name: deeper-trees},
 spec: {model: top, arms: [{name: a, share: 0.5}, {name: b, share: 0.5, version: 2}]}}
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Bookshop:
    """Version 1 searches by embeddings. The online features are those of ``AT``."""
    shop = Bookshop.create(tmp_path_factory.mktemp("shop"))
    shop.train()
    for view in shop.platform.library().views():
        shop.store.materialize(view.name, AT)
    return shop


def version(shop: Bookshop, number: int = 1) -> Package:
    digest = shop.store.model(f"{FAMILY}:{number}")["digest"]
    return with_index(shop, load_package(shop.platform.artifacts().path(digest), digest))


def retriever(shop: Bookshop, package: Package) -> Retriever:
    lake, file = shop.platform.lake(), shop.project.with_name("joined.parquet")

    def join(plan: Any, rows: pa.Table) -> pa.Table:
        create_local_join(lake)(plan, rows, file, time_column="ts")
        return pq.read_table(file)

    return Retriever(package.manifest.candidates, package.towers, lake, join, "ts")


def with_index(shop: Bookshop, package: Package) -> Package:
    (index,) = retriever(shop, package).indexes(np.array([AT_US]))
    publish_index(shop.platform.online(), package.manifest.candidates, index, AT_US)
    return package


def variant(
    shop: Bookshop, folder: Path, service: str = "book_ranking", defaults: Any = (), **changes: Any
) -> Package:
    """Returns the ranker of version 1 with other candidates, and without their index."""
    digest = shop.store.model(f"{FAMILY}:1")["digest"]
    shutil.copytree(shop.platform.artifacts().path(digest), folder, copy_function=shutil.copyfile)
    plan = resolve(shop.platform.library(), service)
    outputs = tuple(replace(o, default=dict(defaults).get(o.ref)) for o in plan.outputs)
    options = {"catalog": "book:genre", "lists": "till:recent", "exclude": "bought:seen"} | changes
    candidates = resolve_candidates(
        Candidates("item_id", **options), replace(plan, outputs=outputs)
    )
    return add_candidates(load_package(folder, digest), candidates, folder)


def body(user: int, k: Any = 100, **request: Any) -> dict[str, Any]:
    return {"entities": {"user_id": user}, "request": request, "k": k, "at": AT.isoformat()}


def desired(name: str, package: Package, number: int = 1) -> DesiredModel:
    arm = name.partition("@")[2] or "champion"
    return DesiredModel(name, number, str(package.path), package.digest, arm)


class Server:
    """A predictor, and the link to its store, which counts reads and loses the views ``down``."""

    def __init__(self, shop: Bookshop, state: DesiredState, cache_us: int) -> None:
        self.store, clock = shop.platform.online(), shop.platform.clock
        self.versions, self.reads, self.down = self.store.versions, Counter[Any](), set[str]()
        self.loader = ReplicaLoader(self.store, self, clock, cache_us=cache_us, shared_us=0)
        cache = ModelCache(self.loader.model, 10**10, clock)
        self.predictor = Predictor(clock, NullPredictionLog(), NullMetrics(), cache)
        self.slots = ModelSlots(self.predictor, cache, self.loader.service)
        assert all(status.ready for status in self.slots.apply(state))
        self.app = PredictionApp(self.predictor, OpenAccess(), NullMetrics())

    def read(self, entities: Sequence[Any], at: int) -> list[Any]:
        self.reads.update(entities)
        results = zip(entities, self.store.read(entities, at), strict=True)
        return [None if view.split("@")[0] in self.down else each for (view, _), each in results]

    def ask(self, user: int, k: int = 100, **request: Any) -> Any:
        return self.predictor.predict("top", body(user, k, **request), "r")

    def post(self, content: bytes, kind: bytes = b"application/json") -> Any:
        message = {"type": "http.request", "body": content}
        headers = [(b"content-type", kind), (b"host", b"localhost")]
        return orjson.loads(asyncio.run(replies(self.app, PATH, [message], headers))[1]["body"])


Serve = Callable[..., Server]


@pytest.fixture
def serve(shop: Bookshop) -> Iterator[Serve]:
    servers = []

    def start(package: Package, *others: DesiredModel, cache_us: int = 0, **state: Any) -> Server:
        models = desired("top", package), *others
        servers.append(Server(shop, DesiredState(models, **state), cache_us))
        return servers[-1]

    yield start
    for server in servers:
        server.slots.close()


def offline_lists(shop: Bookshop, package: Package, queries: list[Any]) -> list[Any]:
    source, table = retriever(shop, package), pa.Table.from_pylist(queries)
    pairs = pair_rows(table, source.candidates(table))
    matrix = package.prepare_table(source.features(package.plan, pairs))
    rows = zip(pairs.to_pylist(), package.open_runtime().predict(matrix).tolist(), strict=True)
    best = sorted(rows, key=lambda row: -row[1])
    return [[(r["item_id"], s) for r, s in best if r["user_id"] == q["user_id"]] for q in queries]


def oracle(package: Package, user: int, shelf: list[int], passes: Callable[..., bool]) -> Any:
    """Recommends from the raw events with plain loops. Only the trees are Tondo's."""
    events = sorted(ROWS["books"], key=lambda row: row["ts"])
    books = {row["item_id"]: row for row in events if row["ts"] < AT}
    reader = next((row for row in ROWS["readers"] if row["user_id"] == user), {"genre": None})
    bought = [r["item_id"] for r in ROWS["book_sales"] if r["user_id"] == user and r["ts"] < AT]
    allowed = [i for i in sorted(books) if passes(books[i], reader) and i not in bought[-2:]]
    cosines = {}
    for item in allowed if "vec" in reader else ():
        a, b = (
            np.float32(each["vec"] / np.linalg.norm(each["vec"])) for each in (reader, books[item])
        )
        cosines[item] = float(np.float32(np.float64(a) @ np.float64(b)))
    candidates = dict(sorted(cosines.items(), key=lambda pair: -pair[1])[:10])
    candidates |= {item: None for item in shelf if item in allowed and item not in candidates}
    scored, runtime = [], package.open_runtime()
    for item, similarity in candidates.items():
        features = {
            "reader:genre": reader["genre"],
            "book:genre": books[item]["genre"],
            "book:stock": books[item]["stock"],
            "bought:n": len(bought),
            "match:similarity": similarity,
            "match:same": reader["genre"] and reader["genre"] == books[item]["genre"],
        }
        matrix = package.prepare([[features[output.ref] for output in package.plan.outputs]])
        scored.append((item, runtime.predict(matrix).item()))
    return sorted(scored, key=lambda pair: -pair[1])


def scored_items(response: Any) -> list[tuple[int, float]]:
    assert response["degradation"]["level"] == 0
    return [*zip(response["items"], response["predictions"], strict=True)]


@pytest.mark.parametrize(
    ("where", "passes"),
    [
        (None, lambda book, reader: True),
        (STOCK > 0, lambda book, reader: book["stock"] > 0),
        ((STOCK == 4) & SAME_GENRE, lambda b, r: b["stock"] == 4 and b["genre"] == r["genre"]),
    ],
    ids=["all", "most", "few"],
)
def test_served_lists_equal_offline_lists_and_the_oracle(
    shop: Bookshop, serve: Serve, tmp_path: Path, where: Any, passes: Any
) -> None:
    """The last user is unknown, and shelves have unknown, repeated and excluded books."""
    options = {"lists": "page:shelf", "nearest": NEAREST, "where": where}
    package = with_index(shop, variant(shop, tmp_path / "a", "browsing", **options))
    server, rng = serve(package, cache_us=MINUTE), np.random.default_rng(0)
    shelves = [rng.integers(90, size=user).tolist() for user in range(USERS + 1)]
    queries = [{"user_id": user, "shelf": shelf, "ts": AT} for user, shelf in enumerate(shelves)]
    expected = [oracle(package, user, shelf, passes) for user, shelf in enumerate(shelves)]
    assert sum(map(len, expected)) > USERS
    assert offline_lists(shop, package, queries) == expected
    for k in (100, 3):
        served = [scored_items(server.ask(user, k, shelf=s)) for user, s in enumerate(shelves)]
        assert served == [items[:k] for items in expected]


def test_served_lists_by_towers_equal_offline_lists(shop: Bookshop, serve: Serve) -> None:
    shop.train_towers()
    package = version(shop, shop.train(nearest=BY_TOWERS)["version"])
    write_project(shop.project)
    server, users = serve(package), range(USERS + 1)
    expected = offline_lists(shop, package, [{"user_id": user, "ts": AT} for user in users])
    assert [scored_items(server.ask(user)) for user in users] == expected


@pytest.mark.parametrize("cache_us", [0, MINUTE])
def test_each_entity_is_fetched_once(shop: Bookshop, serve: Serve, cache_us: int) -> None:
    server = serve(version(shop), cache_us=cache_us)
    for count in (1, 1 if cache_us else 2):
        assert len(server.ask(1)["items"]) > 10
        assert {*server.reads.values()} == {count}


def test_failures_are_reported_and_never_look_like_no_items(
    shop: Bookshop, serve: Serve, tmp_path: Path
) -> None:
    defaults = {"book:genre": "g0", "book:stock": 9}
    package = variant(shop, tmp_path / "a", defaults=defaults, nearest=NEAREST, where=STOCK > 2)
    assert serve(package).ask(1)["degradation"] == {"level": 2, "features": {"nearest": "missing"}}
    with_index(shop, package)
    for down in ({"book"}, {"reader", "till"}):
        (server := serve(package)).down |= down
        with pytest.raises(Unavailable, match="no items can be recommended"):
            server.ask(1)
    for feature in ("till__recent", "reader__vec"):
        server.down = {feature.partition("__")[0]}
        response = server.ask(1)
        assert response["items"]
        assert response["degradation"]["features"][feature] == "missing"
    assert (
        scored_items(serve(variant(shop, tmp_path / "b", where=STOCK > 9)).ask(1, similarity=None))
        == []
    )


def test_only_another_recommender_is_a_fallback(
    shop: Bookshop, serve: Serve, tmp_path: Path
) -> None:
    package = with_index(shop, variant(shop, tmp_path / "a", "browsing", lists=(), nearest=NEAREST))
    policy = ServingPolicy("top", fallback="recent", constant=0.5)
    server = serve(package, desired("recent", version(shop), 2), policies=(policy,))
    server.down = {"reader"}
    response = server.ask(1, 3, shelf=[])
    assert (len(response["items"]), response["degradation"]["fallback"]) == (3, "recent")
    server.down = {"book"}
    with pytest.raises(Unavailable, match="no items can be recommended"):
        server.ask(1, shelf=[])


def test_no_items_are_returned_while_the_exclusions_are_unknown(
    shop: Bookshop, serve: Serve, tmp_path: Path
) -> None:
    """Neither from an expired cache entry, nor by a fallback that excludes nothing."""
    policy = ServingPolicy("top", fallback="all")
    fallback = desired("all", variant(shop, tmp_path / "b", exclude=()), 2)
    server = serve(variant(shop, tmp_path / "a"), fallback, policies=(policy,), cache_us=1)
    assert server.ask(1, similarity=None)["degradation"]["level"] == 0
    server.down = {"bought"}
    later = (AT + timedelta(seconds=1)).isoformat()
    for user in (1, 2):
        with pytest.raises(Unavailable, match="bought__seen, which lists the items to exclude"):
            server.predictor.predict("top", body(user, similarity=None) | {"at": later}, "r")


def test_a_fallback_leaves_out_what_the_failed_model_excludes(
    shop: Bookshop, serve: Serve, tmp_path: Path
) -> None:
    package = with_index(shop, variant(shop, tmp_path / "a", "browsing", lists=(), nearest=NEAREST))
    fallback = desired("all", variant(shop, tmp_path / "b", nearest=NEAREST, exclude=()), 2)
    server = serve(package, fallback, policies=(ServingPolicy("top", fallback="all"),))
    server.down = {"reader"}
    sales = [row for row in ROWS["book_sales"] if row["ts"] < AT]
    everything = {*server.predictor.predict("all", body(0, 100), "r")["items"]}
    users = {row["user_id"] for row in sales[-12:] if row["item_id"] in everything}
    assert users
    for user in users:
        seen = [row["item_id"] for row in sales if row["user_id"] == user][-2:]
        assert {*server.ask(user, shelf=[])["items"]} == everything.difference(seen)


def test_an_erasure_removes_its_item_at_once_and_no_other(
    shop: Bookshop, serve: Serve, tmp_path: Path
) -> None:
    """The only list contains the item, and is then unreadable until it is rebuilt."""
    server = serve(variant(shop, tmp_path / "a"), cache_us=MINUTE)
    ask = partial(server.ask, similarity=None)
    before = [scored_items(ask(user)) for user in range(USERS)]
    item, ids = before[0][0][0], {v.name: view_id(v) for v in shop.platform.library().views()}
    subject = Subject.from_key(Entity("book", key="item_id", type=int), [item])
    in_lists = ViewMask(in_values=(subject.with_feature_columns({"recent": True, "seen": True}),))
    mask = {ids["book"]: ViewMask((subject,)), ids["till"]: in_lists, ids["bought"]: in_lists}
    server.loader.set_mask(mask)
    expected = [[pair for pair in items if pair[0] != item] for items in before]
    assert [scored_items(ask(user)) for user in range(USERS)] == expected
    gap = StaleView(ids["till"], False, frozenset(server.versions(ids["till"])), is_unreadable=True)
    server.loader.set_mask(mask | {ids["till"]: ViewMask(stale=(gap,))})
    response = ask(0)
    assert (response["items"], response["degradation"]["level"]) == ([*dict(expected[0])], 2)


def test_arms_are_sticky_by_user_and_shadows_recommend_too(
    shop: Bookshop, serve: Serve, tmp_path: Path
) -> None:
    other = with_index(shop, variant(shop, tmp_path / "a", lists=(), nearest=NEAREST))
    split = Split("top", "salt", shares={"canary": 0.5}, shadowed=True)
    arms = desired("top@canary", other, 2), desired("top@shadow", other, 2)
    server, alone, seen_arms = serve(version(shop), *arms, splits=(split,)), serve(other), set()
    for user in range(USERS):
        response, request = server.ask(user), {"similarity": None}
        rows = [{"entities": {"user_id": user, "item_id": i}, "request": request} for i in (1, 2)]
        assert server.predictor.predict("top", {"rows": rows}, "")["model"] == response["model"]
        seen_arms.add(arm := response["model"]["arm"])
        assert (response["items"] == alone.ask(user)["items"]) == (arm == "canary")
    assert seen_arms == {"champion", "canary"}
    evidence = server.predictor.evidence
    assert_eventually(lambda: "shadow" in evidence("top")["arms"], 30, "the shadow has answered")
    assert evidence("top")["arms"]["shadow"]["failed"] == 0


def test_http_follows_its_document_and_explains_refusals(shop: Bookshop, serve: Serve) -> None:
    server = serve(version(shop))
    response = server.post(content := orjson.dumps(body(1, 3)))
    assert response["items"] == server.ask(1)["items"][:3]
    route = build_openapi_document("top", server.predictor.model("top"))["paths"][PATH]["post"]
    for data, part in ((body(1), route["requestBody"]), (response, route["responses"]["200"])):
        jsonschema.validate(data, part["content"]["application/json"]["schema"])
    mistakes = [(body(1, k), "must be an integer") for k in (0, True, "3", 2.5, None, 10**6)]
    mistakes += [(body(1, similarity=1.0), "candidates provide"), ({"rows": [], "k": 1}, '"rows"')]
    for mistake, text in mistakes:
        problem = server.post(orjson.dumps(mistake))
        assert problem["status"] == 400
        assert text in problem["detail"]
    assert 'add "k"' in server.post(b'{"entities": {"user_id": 1}}')["hint"]
    arrow = write_arrow_stream({"user_id": pa.array([1])}, {"k": b"3"})
    for request in ((content, b"application/x-ndjson"), (arrow, ARROW_MEDIA_TYPE)):
        assert 'does not accept "k"' in server.post(*request)["detail"]
    with pytest.raises(BadInput, match="only a model with candidates"):
        server.predictor.features("book_ranking", body(1), "")


def test_thousands_of_candidates_stay_off_the_loop(
    shop: Bookshop, serve: Serve, tmp_path: Path
) -> None:
    app = serve(variant(shop, tmp_path / "a", "browsing", lists="page:shelf")).app

    async def at_once(count: int) -> Any:
        content = orjson.dumps(body(1, shelf=[*range(count)], similarity=None))
        return app.at_once(Call(PATH, {b"host": b"localhost"}, content))

    assert (asyncio.run(at_once(200))[0], asyncio.run(at_once(2_000))) == (200, None)


def test_an_exported_model_recommends(shop: Bookshop, serve: Serve, tmp_path: Path) -> None:
    expected = scored_items(serve(version(shop)).ask(1, 4))
    shop.store.export_model(f"{FAMILY}:1", tmp_path / "top.tondo", features="all")
    with tondo.load(tmp_path / "top.tondo") as model:
        assert scored_items(model.predict({"user_id": 1}, k=np.int64(4), at=AT)) == expected


@pytest.fixture(scope="module")
def logged(shop: Bookshop) -> list[Any]:
    """Serves five books to each user in an experiment, and commits the log and the counts."""
    (shop.project / "resources.yaml").write_text(RESOURCES)
    shop.store.apply(shop.project)
    platform, package = shop.platform, version(shop)
    replica, shares = (
        create_replica(platform, NullExporter()),
        {"deeper-trees.a": 0.5, "deeper-trees.b": 0.5},
    )
    models = tuple(desired(name, package) for name in ("top", *(f"top@{arm}" for arm in shares)))
    replica.set_models(DesiredState(models, splits=(Split("top", "salt", shares=shares),)))
    predict = replica.predictor.predict
    responses = [predict("top", body(n, 5), f"r{n}", explain=True) for n in range(USERS)]
    replica.close()
    SpoolCommitter(platform.home.spool, LakePredictions(platform.lake())).commit()
    InputLedger(platform.home.inputs).add([replica.inputs.take()], platform.clock.now())
    return responses


def test_logged_items_can_be_explained_checked_and_replayed(
    shop: Bookshop, serve: Serve, logged: list[Any]
) -> None:
    explanation = shop.store.explain("r1/3")
    assert explanation["score"] == logged[1]["predictions"][3]
    assert [*explanation["item"].values()] == [logged[1]["items"][3]]
    values = {name: each["value"] for name, each in logged[1]["provenance"][3].items()}
    assert {each["value"] for each in explanation["contributions"]} <= {*values.values()}
    check = shop.store.check("book_ranking")
    assert (check["rows"], check["mismatches"]) == (5 * USERS, 0)
    report = shop.store.replay_deployment("top", since=day(0), project=shop.project)
    assert report["reproduction"]["reproduced"] == 5 * USERS
    assert report["verdict"]["passed"]
    assert "only the recommended items" in str(report["notes"])
    changed = shutil.copytree(shop.project, shop.project.with_name("changed")) / "definitions.py"
    changed.write_text(changed.read_text().replace("k=12", "k=13"))
    report = shop.store.replay_deployment("top", since=day(0), project=changed.parent)
    assert "till:recent" in str(report["candidate"]["not_replayed"])
    example = shop.store.example("top")["request"]
    assert example["entities"]["user_id"] is not None
    assert len(serve(version(shop)).post(orjson.dumps(example))["items"]) == 10


def test_quality_is_the_share_of_relevant_items(shop: Bookshop, logged: list[Any]) -> None:
    sales = {(r["user_id"], r["item_id"]) for r in ROWS["book_sales"] if AT <= r["ts"] < day(77)}
    hits = np.array([[(n, item) in sales for item in logged[n]["items"]] for n in range(USERS)])
    (quality,) = shop.store.quality(FAMILY)["versions"]
    assert quality["metrics"] == {"precision": hits.mean(), "hit_rate": hits.any(1).mean()}
    model = load_live_model(shop.platform, FAMILY)
    by_events = replace(model, spine=Spine("lake.readers", time="ts", label=model.spine.label))
    (log,) = read_prediction_logs(shop.platform, model, EvaluationPeriod())
    labels = log_outcomes(shop.platform, by_events, version(shop).plan, log).labels
    assert labels.to_numpy().sum() == hits.sum()
    start_experiment(shop.platform, began=AT_US)
    report = shop.store.experiment("deeper-trees")
    assert (
        sum(arm["units"] for arm in report["arms"]) == sum(report["metrics"][0]["units"]) == USERS
    )


@pytest.mark.usefixtures("logged")
def test_drift_counts_each_request_once_and_ignores_the_logged_items(shop: Bookshop) -> None:
    counted = shop.store.check_monitor("served")
    assert counted["rows"] == USERS
    assert "score" in [each["column"] for each in counted["columns"]]
    for monitor in ("served", "labelled"):  # there are no counts for that time
        check = shop.store.check_monitor(monitor, day(71))
        assert {each["column"] for each in check["columns"]} == {"reader__genre", "bought__n"}
        assert check["rows"] == USERS
        assert "score could not be compared" in str(check["leftOut"])
