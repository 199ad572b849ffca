"""A recommender's rows and metrics, against plain loops over the events."""

from __future__ import annotations

import math
import runpy
from collections import Counter
from datetime import timedelta

import numpy as np
import pandas as pd
import pytest

from tests.support.app.bookshop import BY_TOWERS, FAMILY, TOWERS, Bookshop, day, tables
from tondo.app.errors import BadInput, Conflict, DamagedData, DefinitionError
from tondo.app.models.registry.service.rebuild import rebuild
from tondo.features import count, days, ref
from tondo.training import Candidates, CanvasModel, Label, Nearest, RollingSplit, Spine
from tondo.training.package.manifest import parse_manifest
from tondo.training.package.package import read_json

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.filterwarnings("ignore:(few-test-rows|request-change|tensor-layout)"),
]
TABLES = tables()
SALES = TABLES["book_sales"]


def latest(table, key, time):
    rows = sorted(TABLES[table], key=lambda row: row["ts"])
    return {row[key]: row for row in rows if row["ts"] < time}


def in_stock(reader, book):
    return book["stock"] > 0


def allowed(user, time, passes=in_stock, catalog_time=None):
    reader = latest("readers", "user_id", time)[user]
    seen = [each["item_id"] for each in SALES if each["user_id"] == user and each["ts"] < time][-2:]
    books = latest("books", "item_id", catalog_time or time)
    return {item: book for item, book in books.items() if passes(reader, book) and item not in seen}


def candidates(user, time, passes=in_stock, listed=None):
    vector = latest("readers", "user_id", time)[user]["vec"]
    index = allowed(user, time, passes, time.floor("D"))
    cosines = {n: np.dot(vector, b["vec"]) / np.linalg.norm(b["vec"]) for n, b in index.items()}
    listed = listed or [each["item_id"] for each in SALES if each["ts"] < time][::-1][:12]
    items = [*sorted(cosines, key=cosines.get, reverse=True)[:10], *listed]
    return [*dict.fromkeys(filter(allowed(user, time, passes).__contains__, items))]


def relevant(user, time):
    end = time + timedelta(days=7)
    return {e["item_id"] for e in SALES if e["user_id"] == user and time < e["ts"] <= end}


def metrics(lists):
    rows = []
    for query, items in lists.items():
        hits, count = [item in relevant(*query) for item in items], len(relevant(*query))
        gain = sum(hit / math.log2(rank + 2) for rank, hit in enumerate(hits))
        ideal = sum(1 / math.log2(rank + 2) for rank in range(count))
        rows.append((gain / ideal, sum(hits[:5]) / 5, sum(hits[:5]) / count))
    return dict(zip(("ndcg", "precision_5", "recall_5"), np.mean(rows, 0), strict=True))


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    return Bookshop.create(tmp_path_factory.mktemp("books"))


@pytest.fixture(scope="module")
def run(shop):
    return shop.train(promote=True)


def queries_of(shop, run, split):
    training_set = shop.store.training_set(run["data"]["training_set"])
    rows, (start, end) = pd.read_parquet(training_set["data"]), period(training_set, split)
    return dict(iter(rows[(rows.ts >= start) & (rows.ts < end)].groupby(["user_id", "ts"])))


def period(training_set, split):
    return [training_set["splits"][split][end] for end in ("from", "until")]


def weekly(queries):
    times = {time for _, time in queries}
    return {(e["user_id"], time) for e in SALES for time in times if e["ts"] < time}


def test_test_rows_are_the_candidates_of_their_time_and_the_missed_items(shop, run):
    queries = queries_of(shop, run, "test")
    assert {*queries} == {query for query in weekly(queries) if relevant(*query)}
    for query, rows in queries.items():
        assert rows.item_id[rows["__retrieved"]].tolist() == candidates(*query)
        assert {*rows.item_id[rows["__label"] > 0]} == relevant(*query)


def test_training_rows_have_all_retrieved_positives_and_a_sample_of_negatives(shop, run):
    queries = queries_of(shop, run, "train")
    assert {*queries} == {q for q in weekly(queries) if relevant(*q) & {*candidates(*q)}}
    for query, rows in queries.items():
        items, negatives = {*candidates(*query)}, rows.item_id[rows["__label"] == 0]
        assert {*rows.item_id[rows["__label"] > 0]} == items & relevant(*query)
        assert {*negatives} <= items - relevant(*query)
        assert len(negatives) == min(8, len(items - relevant(*query)))


def test_metrics_are_those_of_each_users_list_and_count_missed_items(shop, run):
    rows = shop.store.test_predictions(run).dropna(subset="prediction")
    ranked = rows.sort_values("prediction", ascending=False, kind="stable")
    expected = metrics(ranked.groupby(["user_id", "ts"]).item_id.agg(list))
    assert {name: run["metrics"][name] for name in expected} == pytest.approx(expected)


def test_popularity_ranks_all_allowed_items_and_not_only_the_candidates(shop, run):
    learned = weekly(queries_of(shop, run, "train"))
    counts = Counter(item for query in learned for item in relevant(*query))
    popular, queries = sorted(counts, key=lambda n: (-counts[n], n)), queries_of(shop, run, "test")
    length = sum(len(candidates(*query)) for query in queries) // len(queries)
    lists = {q: [*filter(allowed(*q).__contains__, popular)][:length] for q in queries}
    assert run["popularity"] == pytest.approx(metrics(lists))


@pytest.mark.filterwarnings("ignore:weak-model")
def test_a_narrow_filter_finds_its_items_and_loses_to_the_champions_own_lists(shop, run):
    narrow = shop.train(
        where='(ref("book:genre") == ref("reader:genre")) & (ref("book:stock") > 3)'
    )

    def passes(reader, book):
        return book["genre"] == reader["genre"] and book["stock"] > 3

    for query, rows in queries_of(shop, narrow, "test").items():
        assert {*rows.item_id[rows["__retrieved"]]} == {*allowed(*query, passes)}
    assert narrow["champion"]["recall_5"] == pytest.approx(run["value"])
    assert not narrow["promotable"]
    compared = shop.store.compare_runs(run, narrow)
    assert [each["value"] for each in compared] == pytest.approx([run["value"], narrow["value"]])


def test_requests_bring_their_own_items_and_search_the_index_of_their_day(shop):
    result = shop.train(rows="", service="browsing", lists='"page:shelf"')
    shelves = {(each["user_id"], each["ts"]): each["shelf"] for each in SALES}
    queries = queries_of(shop, result, "test")
    assert len(queries) > 100
    for query, rows in queries.items():
        assert [*rows.item_id[rows["__retrieved"]]] == candidates(*query, listed=shelves[query])
        assert {*rows.item_id[rows["__label"] > 0]} == relevant(*query)


def test_rows_whose_outcomes_the_towers_learned_are_never_used(shop):
    shop.train_towers()
    result = shop.train(nearest=BY_TOWERS)
    assert min(time for _, time in queries_of(shop, result, "train")) == day(28)
    with shop.platform.gallery() as gallery:
        version = gallery.get(FAMILY, result["version"])
    assert rebuild(shop.platform, version, lambda *_: None)["digest"] == version.digest
    shop.store.train(TOWERS, local=True, test_until=day(80).isoformat())
    with pytest.raises(BadInput, match="taste:2 learned from events until 2024-03-11"):
        shop.train(nearest=BY_TOWERS.replace(TOWERS, f"{TOWERS}:2"))


@pytest.mark.parametrize(
    ("definition", "message"),
    [
        ({"lists": '"till:recnt"'}, "Did you mean till:recent"),
        ({"lists": '"bought:n"'}, "is int, not list<int>"),
        ({"where": 'ref("book:stock")'}, "must be a condition"),
        ({"where": 'ref("match:same")'}, "cannot be in the index"),
        ({"nearest": 'Nearest(query="book:vec", items="book:vec")'}, "needs item_id"),
        ({"nearest": f'Nearest("{FAMILY}:1")'}, "is not a two-tower model"),
    ],
)
def test_candidates_that_do_not_fit_the_service_are_refused(shop, run, definition, message):
    with pytest.raises(DefinitionError, match=message):
        shop.train(**definition)


def test_a_filter_that_leaves_nothing_is_explained(shop):
    with pytest.raises(BadInput, match="relevant items of the train period is a candidate"):
        shop.train(where='ref("book:stock") > 9')


def test_a_ranker_cannot_read_more_than_the_service_that_is_authorized(shop, run):
    digest = shop.store.model(f"{FAMILY}:{run['version']}")["digest"]
    data = read_json(shop.platform.artifacts().path(digest) / "manifest.json")
    data["plan"], data["candidates"]["plan"] = data["candidates"]["plan"], data["plan"]
    with pytest.raises(DamagedData, match="lacks features that the ranker reads"):
        parse_manifest(data)


def model_of(shop, family, service, group="", **options):
    sales = runpy.run_path(str(shop.project / "definitions.py"))["purchases"]
    label = Label(sales, count() > 0, within=days(7), on=("user_id", "item_id"))
    spine = Spine(sales, every=days(7), label=label, group=group)
    split = RollingSplit(train=days(28), validate=days(7), test=days(14))
    return CanvasModel(family, service, spine, split, answer="ranking", rounds=8, **options)


def test_a_model_object_trains_like_its_file(shop, run):
    items = Candidates(
        "item_id",
        catalog="book:genre",
        lists=["till:recent"],
        nearest=Nearest(query="reader:vec", items="book:vec", count=10, score="similarity"),
        where=ref("book:stock") > 0,
        exclude=["bought:seen"],
        negatives=8,
    )
    model = model_of(shop, "books.cell", "book_ranking", candidates=items, top_k=5)
    assert shop.store.train(model, local=True)["value"] == run["value"]


@pytest.mark.filterwarnings("ignore:weak-model")  # its features are weak
def test_a_ranking_at_regular_times_has_one_list_for_each_time(shop):
    model = model_of(shop, "books.pairs", "book_taste", group="user_id", top_k=100)
    result = shop.store.train(model, local=True)
    shares = shop.store.test_predictions(result).groupby(["user_id", "ts"]).label.mean()
    assert result["metrics"]["precision_100"] == pytest.approx(shares[shares > 0].mean())


def test_a_later_check_compares_recommenders_as_a_training_does(tmp_path):
    """Both were trained without a champion, so only a check can compare them."""
    shop = Bookshop.create(tmp_path)
    runs = [shop.store.train(FAMILY, local=True, rounds=rounds) for rounds in (1, 30)]
    poor, good = sorted(runs, key=lambda each: each["value"])
    shop.store.promote(f"{FAMILY}:{good['version']}")
    numbers = f"{poor['value']:.4f} is worse than the champion's {good['value']:.4f}"
    with pytest.raises(Conflict, match=numbers):
        shop.store.promote(f"{FAMILY}:{poor['version']}")
