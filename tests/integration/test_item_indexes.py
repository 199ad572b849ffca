"""The life of a recommender's index: it is built, exported, followed, erased from and dropped."""

from __future__ import annotations

from contextlib import ExitStack, closing
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pytest

from tests.support.app import bookshop
from tests.support.app.bookshop import BY_TOWERS, FAMILY, Bookshop, day, tables
from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.app.edge_shop import SteppedFollower, control_api
from tondo.app.catalog.deployment_status import VersionCandidate
from tondo.app.data.features.service.indexes import index_definition, stored_indexes
from tondo.app.errors import BadInput, DamagedData
from tondo.app.serving.deployments.service.validation import PackageValidator
from tondo.app.serving.edge.service.model_file import ModelFile
from tondo.features.testing import ManualClock
from tondo.serving.models.desired import DesiredModel, DesiredState, save_state
from tondo.serving.models.indexes import NodeIndexes
from tondo.training.package.candidates.stored import usable_header

pytestmark = pytest.mark.thorough
NEW_KEY = 0x1234_5678_9ABC
DEPLOYMENT = """
{apiVersion: tondo/v1, kind: Deployment, metadata: {name: top},
 spec: {family: books.top, model: top}}
"""


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    """The champion searches embeddings, and version 2 towers. A stock expires after 30 days."""
    folder, stock = tmp_path_factory.mktemp("indexes"), 'f.last(col("stock"))'
    with pytest.MonkeyPatch.context() as patch:
        text = bookshop.DEFINITIONS.replace(stock, f"{stock}.over(days(30))")
        patch.setattr(bookshop, "DEFINITIONS", text)
        shop = Bookshop.create(folder)
        shop.train(promote=True)
        shop.train_towers()
        shop.train(nearest=BY_TOWERS)
    return shop


@pytest.fixture
def shop(trained):
    promote(trained, 1)
    for view in ("reader", "book", "bought", "till"):
        trained.store.materialize(view, day(86))
    return trained


def promote(shop, number):
    shop.store.promote(f"{FAMILY}:{number}", force=True, reason="test")


def version(shop, number):
    with shop.platform.gallery() as gallery:
        return gallery.get(FAMILY, number)


def plan(shop, number=1):
    return index_definition(shop.platform, version(shop, number)).plan


def stored(shop, number=1):
    return NodeIndexes(shop.platform.online()).open(plan(shop, number)).get()


def keys(index):
    return index.items["item_id"].to_pylist()


def add_book(shop, key, vector=(0.3, 0.5, 0.7, 0.11)):
    row = {"item_id": key, "stock": 1, "genre": "g0", "vec": [*vector], "ts": day(85.5)}
    shop.store.ingest("books", pa.Table.from_pylist([row]))
    shop.store.materialize("book", day(86))


def erase_book(shop, key):
    library = shop.platform.library()
    subject = parse_subject(library, "book", {"item_id": str(key)})
    return erase(shop.platform, library, subject, lambda *_: None)


def files_with(folder, content):
    return [path for path in folder.rglob("*") if path.is_file() and content in path.read_bytes()]


def test_it_has_the_items_of_the_cut(shop):
    for cut in (100, 10, 20):  # by day 100 only the window has moved
        shop.store.materialize("book", day(cut))
        rows = sorted(tables()["books"], key=lambda row: row["ts"])
        latest = {row["item_id"]: row for row in rows if day(cut - 30) <= row["ts"] < day(cut)}
        expected, index = sorted(key for key, row in latest.items() if row["stock"]), stored(shop)
        assert [key for key in keys(index) if key < NEW_KEY] == expected
        vectors = [latest[key]["vec"] / np.linalg.norm(latest[key]["vec"]) for key in expected]
        assert np.allclose(index.vectors[: len(expected)], vectors)


def test_it_is_built_only_after_a_change(shop):
    def number():
        return shop.platform.online().versions(plan(shop).index_id)[0].number

    first = number()
    shop.store.materialize("book", day(86.001))
    shop.store.materialize("reader", day(90), full=True)
    assert (number(), [*shop.store.repair()]) == (first, [])
    add_book(shop, NEW_KEY + 1)
    assert NEW_KEY + 1 in keys(stored(shop))
    shop.store.materialize("book", day(86), full=True)
    assert number() == first + 2


def test_a_promoted_version_waits_for_its_index_and_the_old_one_is_dropped(shop):
    store, candidate = shop.platform.online(), VersionCandidate(2, version(shop, 2).digest)
    validate = PackageValidator(
        shop.platform.artifacts(),
        shop.platform.library,
        has_index=lambda name: bool(usable_header(store, name)),
    )
    for build in (shop.store.repair, lambda: shop.store.materialize("book", day(86))):
        promote(shop, 2)
        assert validate(FAMILY, candidate).hint == "Run: tondo features materialize book"
        build()
        assert validate(FAMILY, candidate).hint == ""
        assert stored_indexes(store) == {plan(shop, 2).index_id}
        promote(shop, 1)
        build()
    validate.is_online = lambda view: view.name != "till"  # only the candidates read it
    assert validate(FAMILY, candidate).hint == "Run: tondo features materialize till"


def test_a_failed_build_keeps_the_last_index_and_an_erasure_incomplete(shop):
    before = keys(stored(shop))
    with pytest.raises(DamagedData, match=r"index of books.top:1 was not built.*different lengths"):
        add_book(shop, NEW_KEY + 2, [1.0, 2.0])
    assert keys(stored(shop)) == before
    assert "could not be rebuilt" in str(erase_book(shop, NEW_KEY + 3)["left"])
    assert erase_book(shop, NEW_KEY + 2)["complete"]


def test_an_export_has_the_index_even_without_an_alias(shop, tmp_path):
    name, path = f"{FAMILY}:2", tmp_path / "top.tondo"
    with pytest.raises(BadInput, match="Remove item_id"):
        shop.store.export_model(name, path, features=pa.table({"item_id": [1]}))
    shop.store.export_model(name, path, features=pa.table({"user_id": [1]}))
    with closing(ModelFile(path)) as file:
        assert file.views == ["book", "bought", "reader", "till"]
        assert keys(NodeIndexes(file.features).open(plan(shop, 2)).get()) == keys(stored(shop))


def test_an_erasure_leaves_neither_key_nor_vector_in_any_index(shop, tmp_path):
    add_book(shop, NEW_KEY, [0.9, 0.13, 0.17, 0.19])
    shop.store.export_model(f"{FAMILY}:2", tmp_path / "top.tondo", features="all")
    home = shop.platform.home
    node = NodeIndexes(shop.platform.online(), home.indexes)
    used, unused = node.open(plan(shop)), node.open(plan(shop, 2))
    before, traces = keys(used.get()), [np.int64(NEW_KEY).tobytes()]
    traces += [each.get().vectors[before.index(NEW_KEY)].tobytes() for each in (used, unused)]
    assert all(files_with(f, trace) for trace in traces for f in (home.online, home.indexes))
    assert erase_book(shop, NEW_KEY)["complete"]
    assert [files_with(home.root, trace) for trace in traces] == [[], [], []]
    assert len(used.get().search(np.ones(4), 5, [], ())) == 5
    node.refresh()
    assert keys(used.get()) == [key for key in before if key != NEW_KEY]


def test_a_follower_recommends_before_and_after_an_erasure(shop, tmp_path):
    key, digest = NEW_KEY + 4, version(shop, 1).digest
    add_book(shop, key, tables()["readers"][0]["vec"])
    index = stored(shop)
    vector = index.vectors[keys(index).index(key)].tobytes()
    (shop.project / "deployment.yaml").write_text(DEPLOYMENT)
    shop.store.apply(shop.project)
    model = DesiredModel("top", 1, str(shop.platform.artifacts().path(digest)), digest)
    state = DesiredState((model,), projects={"models/top": "books"})
    save_state(shop.platform.home.serving_state, state)
    options = {"key": shop.store.create_key("edge", only=["follow/top"]), "deployments": ["top"]}
    platform = replace(shop.platform, clock=ManualClock(shop.platform.clock.now()))
    with control_api(platform) as (url, _), ExitStack() as stack:
        origin = SimpleNamespace(platform=platform, clock=platform.clock)
        follower = SteppedFollower(origin, url, tmp_path / "edge", stack, **options)
        follower.replica.predictor.may_wait = True

        def recommend():
            follower.step()
            body = {"entities": {"user_id": 0}, "at": day(86).isoformat(), "k": 100}
            return follower.replica.predictor.predict("top", body, "r")["items"]

        assert key in (before := recommend())
        assert files_with(follower.home.indexes, vector)
        assert erase_book(shop, key)["complete"]
        assert {*before} - {*recommend()} == {key}
        assert not files_with(follower.home.root, vector)
