"""Two towers: they find the items of a user's taste, and each side answers by itself."""

from __future__ import annotations

import itertools
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.app.batch_predictions import predict
from tests.support.training.learnable_flights import START
from tests.unit.conftest import Exporter, times
from tondo.app.catalog.deployment_status import ValidationVerdict, VersionCandidate
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.data.features.service.online import materialize
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.models.registry.service.compressing import compress
from tondo.app.monitoring.quality.service.served_check import check_consistency
from tondo.app.serving.deployments.service.explaining import explain
from tondo.app.serving.deployments.service.validation import PackageValidator
from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    Library,
    RequestView,
    Source,
    col,
    last,
    ref,
    resolve,
)
from tondo.features.durations import HOUR, MINUTE
from tondo.features.errors import BadInput, DamagedData
from tondo.features.offline.lake import source_table_spec
from tondo.features.testing import ManualClock
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter
from tondo.training import steps
from tondo.training.canvas import CanvasModel, Spine, TimeSplit
from tondo.training.dataset import Dataset, TrainingFrame
from tondo.training.gallery import ModelVersion
from tondo.training.package import Package, load_package, tree_digest
from tondo.training.package.validation import compare_samples
from tondo.training.progress import ignore_progress
from tondo.training.rows.spine import LABEL
from tondo.training.scoring.evaluation import evaluate
from tondo.training.scoring.retrieval import evaluation_runtime, retrieval_items
from tondo.training.steps import SAMPLE_ROWS, RunContext
from tondo.training.trainers.torch import TorchTrainer

FAMILY, Q, KINDS = "shop.taste", START + HOUR, 4
USERS, ITEMS = [f"u{n}" for n in range(16)], [f"i{n}" for n in range(12)]
"""A user likes the items of the own kind: the number modulo ``KINDS``, which no feature tells."""


def view_of(name: str) -> FeatureView:
    """A view whose only feature is the key itself."""
    key = f"{name}_id"
    schema = {key: str, "at": "time"}
    source = Source(f"{name}s", table=f"lake.{name}s", event_time="at", schema=schema)
    entity = Entity(name, key=key, type=str)
    return FeatureView(name, entity=entity, source=source, features={"id": last(col(key))})


USER, ITEM = view_of("user"), view_of("item")
NOW = RequestView("now", request={"hour": int}, features={"hour": col("hour")})
SAME = RequestView("same", request={}, features={"id": ref("user:id") == ref("item:id")})
LIBRARY = Library.from_definitions(
    [FeatureService("pairs", [USER, ITEM, NOW]), FeatureService("compared", [USER, ITEM, SAME])]
)


def pairs(user: Any, item: Any) -> dict[str, Any]:
    """The features of pairs."""
    return {
        "user__id": np.array(USERS)[user],
        "item__id": np.array(ITEMS)[item],
        "now__hour": np.full(len(user), 12),
        "same__id": np.zeros(len(user), dtype=bool),
    }


def bought(folder: Path) -> tuple[Dataset, Package]:
    """Two towers that have seen only what users bought; everybody also buys the first item."""
    random, count = np.random.default_rng(0), 2_500
    user = random.integers(0, len(USERS), count)
    item = user % KINDS + KINDS * random.integers(0, len(ITEMS) // KINDS, count)
    item[random.random(count) < 0.5] = 0
    about = {"at": times(START + MINUTE * np.arange(count)), LABEL: np.array(ITEMS)[item]}
    pq.write_table(pa.table({**about, **pairs(user, item)}), folder / "frame.parquet")
    ends = [START + MINUTE * rows for rows in (0, 1_500, 2_000, count)]
    model = CanvasModel(
        family=FAMILY,
        service="pairs",
        spine=Spine("lake.purchases", time="at", label="item_id"),
        split=TimeSplit(*itertools.pairwise(ends)),
        framework="torch",
        answer="retrieval",
        parameters={"items": ["item"], "vector": 8, "learning_rate": 0.02, "batch_size": 64},
        rounds=12,
    )
    return made(model, folder)


def made(model: CanvasModel, folder: Path) -> tuple[Dataset, Package]:
    """The rows and the package of a model."""
    frame = TrainingFrame(resolve(LIBRARY, model.service), (folder / "frame.parquet",), {})
    run = RunContext(model, frame, "run", folder, TorchTrainer(), ManualClock(0), ignore_progress)
    data = steps.prepare(run)
    return data, steps.assemble(run, data, steps.train(run, data))


def learnt(
    folder: Path,
    service: str = "pairs",
    items: Sequence[str] = ("item",),
    group: str = "",
    **changes: Any,
) -> Package:
    """Two towers that have seen who likes what."""
    random, count = np.random.default_rng(0), 1_500
    user, item = random.integers(0, len(USERS), count), random.integers(0, len(ITEMS), count)
    liked = random.random(count) < np.where(user % KINDS == item % KINDS, 0.9, 0.05)
    about = {"at": times(START + MINUTE * np.arange(count)), LABEL: liked.astype(np.float64)}
    pq.write_table(pa.table({**about, **pairs(user, item)}), folder / "frame.parquet")
    ends = [START + MINUTE * rows for rows in (0, 1_000, 1_250, count)]
    model = CanvasModel(
        family=FAMILY,
        service=service,
        spine=Spine("lake.pairs", time="at", label="liked", group=group),
        split=TimeSplit(*itertools.pairwise(ends)),
        framework="torch",
        parameters={"items": items, "vector": 8, "learning_rate": 0.02, "batch_size": 32},
        **{"rounds": 5, **changes},
    )
    return made(model, folder)[1]


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Package:
    """Trained towers."""
    return learnt(tmp_path_factory.mktemp("towers"))


def vectors(package: Package) -> tuple[Any, Any]:
    """The vectors of all users and of all items, each by the package of its side."""
    found = []
    for side, count in (("query", len(USERS)), ("item", len(ITEMS))):
        own = load_package(package.path / side, tree_digest(package.path / side))
        every = np.arange(count)
        rows = pa.table(pairs(every % len(USERS), every % len(ITEMS)))
        found.append(own.open_runtime().predict(own.prepare_table(rows)))
    return found[0], found[1]


def test_the_nearest_items_are_those_that_a_user_likes(package: Package) -> None:
    """They are found among all items, of which a random order has a quarter at the top."""
    users, items = vectors(package)

    def recall(order: Any) -> float:
        return float(np.mean(order[:, :3] % KINDS == np.arange(len(USERS))[:, None] % KINDS))

    random = np.argsort(np.random.default_rng(0).random((len(USERS), len(ITEMS))), axis=1)
    assert recall(np.argsort(-users @ items.T, axis=1)) > 0.9
    assert recall(random) < 0.4


@pytest.mark.sampled
@pytest.mark.parametrize(("answer", "group"), [("probability", ""), ("ranking", "user__id")])
def test_vectors_order_items_as_the_scores_of_pairs_do(
    answer: str, group: str, tmp_path: Path
) -> None:
    """The score of a pair is the cosine of its vectors, scaled and shifted."""
    package = learnt(tmp_path, answer=answer, group=group, rounds=1)
    users, items = vectors(package)
    assert np.allclose(np.linalg.norm(users, axis=1), 1)
    rows = np.divmod(np.arange(len(USERS) * len(ITEMS)), len(ITEMS))
    score = package.open_runtime().predict(package.prepare_table(pa.table(pairs(*rows))))
    score = np.log(score / (1 - score)) if answer == "probability" else score
    cosine = (users @ items.T).ravel()
    scale, bias = np.polyfit(cosine, score, 1)
    assert scale > 1
    assert np.allclose(scale * cosine + bias, score, atol=1e-4)


@pytest.mark.thorough
def test_what_was_bought_suffices_to_learn_taste(tmp_path: Path) -> None:
    """No refused item is needed: what all buy comes first, and then what only some do.

    The model is judged by the place of what was bought among all items.
    """
    data, package = bought(tmp_path)
    users, items = vectors(package)
    first, *others = np.argsort(-users @ items.T, axis=1)[:, : len(ITEMS) // KINDS].T
    assert np.mean(first == 0) > 0.9
    assert np.mean(np.array(others) % KINDS == np.arange(len(USERS)) % KINDS) > 0.9

    order = [np.argsort(-row).tolist() for row in users @ items.T]
    rows = zip(
        *(data.test.table.column(name).to_pylist() for name in ("user__id", "item__id")),
        strict=True,
    )
    expected = [order[USERS.index(user)].index(ITEMS.index(item)) for user, item in rows]
    runtime = evaluation_runtime(package, retrieval_items(data))
    assert runtime.predict(data.test.matrix).tolist() == [[rank, rank] for rank in expected]
    found = evaluate("pairs", data, runtime)
    assert found.value("recall_10") == np.mean(np.array(expected) < 10)


@pytest.mark.parametrize(
    ("changes", "what", "hint"),
    [
        (
            {"items": ["itme"]},
            "'itme' in the items parameter is neither a view nor a column",
            "item",
        ),
        ({"items": ["user", "item", "now"]}, "the query tower has no columns", "List the item's"),
        ({"service": "compared"}, "both use item_id", "remove columns that compare"),
    ],
)
def test_sides_that_cannot_be_told_apart_are_refused(
    changes: dict[str, Any], what: str, hint: str, tmp_path: Path
) -> None:
    """Each side has columns, and needs no key of the other."""
    with pytest.raises(BadInput) as caught:
        learnt(tmp_path, **changes)
    assert what in caught.value.what
    assert hint in caught.value.hint


@pytest.fixture
def platform(tondo_home: Path, package: Package) -> Platform:
    """An installation that knows the version, all users and all items."""
    made = Platform(load_settings(None), ManualClock(Q))
    made.artifacts().put(package.path)
    with made.gallery_writer("test") as gallery:
        gallery.create(ModelVersion(FAMILY, package.digest, "pairs"))
    for view, keys in ((USER, USERS), (ITEM, ITEMS)):
        made.lake().create(source_table_spec(view.source))
        rows = {view.entity.keys[0]: keys, "at": times([START] * len(keys))}
        made.lake().append(view.source.table, pa.table(rows))
    return made


def test_a_side_is_served_and_predicted_by_its_own_keys(
    platform: Platform, package: Package, tmp_path: Path
) -> None:
    """Online and in a batch, an item has the vector of its package, and names the version."""
    with platform.gallery() as gallery:
        version, (_, items) = gallery.get(FAMILY, 1), vectors(package)
    materialize(platform, ITEM, Q, lambda *_: None)
    digest = version.package("item")
    wanted = DesiredModel("items", 1, str(platform.artifacts().path(digest)), digest)
    replica = create_replica(platform, Exporter())
    replica.set_models(DesiredState((wanted,)))
    asked = {"rows": [{"entities": {"item_id": key}} for key in ITEMS]}
    answer = replica.predictor.predict("items", asked, "r")
    replica.close()
    assert answer["model"] == {"family": FAMILY, "version": 1, "arm": "champion"}
    assert np.allclose(answer["predictions"], items)

    rows = pa.table({"item_id": ITEMS, "event_time": times([Q] * len(ITEMS))})
    pq.write_table(rows, tmp_path / "rows.parquet")
    predict(platform, version, tmp_path / "rows.parquet", tmp_path / "out.parquet", part="item")
    found = pq.read_table(tmp_path / "out.parquet")
    assert found["prediction"].to_pylist() == answer["predictions"]
    assert set(found["model_version"].to_pylist()) == {1}

    SpoolCommitter(platform.home.spool, LakePredictions(platform.lake())).commit()
    checked = check_consistency(platform, LIBRARY, "pairs", lambda *_: None)
    assert (checked["rows"], checked["mismatches"]) == (len(ITEMS), 0)
    with pytest.raises(BadInput, match="cannot explain an embedding"):
        explain(platform, "r")
    with pytest.raises(BadInput, match="cannot be compressed"):
        compress(platform, version, None, False, lambda *_: None)


def test_a_part_that_there_is_not_is_not_served(platform: Platform, package: Package) -> None:
    """The refusal names those that there are."""
    validate = PackageValidator(platform.artifacts(), lambda: LIBRARY)
    found = validate(FAMILY, VersionCandidate(1, f"{package.digest}/product"))
    assert found == ValidationVerdict("model part 'product' not found", "Known parts: item, query.")


@pytest.mark.thorough
def test_the_digest_of_a_version_covers_its_sides(package: Package, tmp_path: Path) -> None:
    """A side that was changed, or is taken for the other, is not loaded."""
    copy = shutil.copytree(package.path, tmp_path / "copy")
    address = f"{package.digest}/item"
    assert compare_samples(copy / "item", address).rows == SAMPLE_ROWS
    with pytest.raises(DamagedData):
        load_package(copy / "query", address)
    (copy / "query" / "baseline.json").write_text("{}")
    with pytest.raises(DamagedData):
        load_package(copy / "item", address)
