"""Precision and recall at k, and the popularity baseline."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from itertools import permutations
from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pytest

from tests.support.training.learnable_flights import flights_model
from tondo.features.errors import DefinitionError
from tondo.training import Spine
from tondo.training.dataset import Dataset, Split
from tondo.training.definition.metrics import is_higher_better
from tondo.training.package.answer import Answer
from tondo.training.scoring.metrics import Outcomes, compute_metrics
from tondo.training.scoring.popularity import popularity_notes, popularity_scores
from tondo.training.scoring.scores import item_rank_ranges, popularity_ranks, recall

RANKER = flights_model(
    answer="ranking", metric="", spine=Spine("lake.t", time="at", label="y", group="query")
)


def _mean_hits(label, score, k):
    """Averages the relevant rows in the top k over every way to break ties."""
    orders = (sorted(order, key=lambda i: -score[i]) for order in permutations(range(len(label))))
    return np.mean([sum(label[i] > 0 for i in order[:k]) for order in orders])


@pytest.mark.parametrize("k", [1, 2, 3, 7])
def test_rankings_match_brute_force(k):
    """The groups are shuffled, and have ties, few rows, or no relevant row."""
    rng = np.random.default_rng(k)
    group = rng.permutation(np.repeat(np.arange(40), rng.integers(1, 6, 40)))
    label, score = rng.choice([0.0, 0, 0, 1, 3], len(group)), rng.integers(0, 3, len(group)) / 2
    expected = [
        _mean_hits(label[rows], score[rows], k) / np.array([min(k, rows.sum()), relevant])
        for rows in (group == index for index in range(40))
        if (relevant := (label[rows] > 0).sum())
    ]
    names = f"precision_{k}", f"recall_{k}"
    metrics = compute_metrics(Outcomes(label, score, group), Answer("ranking"), names)
    assert [metrics[name] for name in names] == pytest.approx(np.mean(expected, axis=0))
    metrics = compute_metrics(Outcomes(label * 0, score, group), Answer("ranking"), names)
    assert set(metrics.values()) == {None}


@pytest.mark.parametrize("k", [1, 2, 3, 4])
def test_retrieval_and_popularity_match_brute_force(k):
    """Three items are tied, and one was never chosen in training."""
    counts, chosen = np.array([5, 2, 2, 2, 0]), np.array([0, 1, 3, 4, 3])
    expected = np.mean([_mean_hits(np.arange(5) == item, counts, k) for item in chosen])
    vectors = counts[:, None].astype(float)
    ranks = item_rank_ranges(np.ones((5, 1)), vectors[chosen], vectors)
    assert recall(ranks, k) == pytest.approx(expected)
    assert np.array_equal(popularity_ranks(np.repeat(np.arange(5.0), counts), chosen), ranks)


def _dataset(*keys):
    rng, query = np.random.default_rng(0), np.repeat(np.arange(20), 4)

    def create_split(items):
        product = np.concatenate([rng.permutation(items)[:4] for _ in range(20)])
        columns = {"query": query, "user": query // 2, "product": product, "brand": product % 2}
        table = pa.table({**columns, "slot": np.arange(80) % 4})
        return Split(table, np.zeros((80, 1)), rng.integers(0, 3, 80).astype(float), query)

    splits = map(create_split, (6, 8, 8))
    return Dataset(SimpleNamespace(key_columns=keys), (), *splits, 0, 0, Answer("ranking"))


def test_popularity_counts_only_relevant_training_rows():
    """Neither the user nor the brand tells a query's rows apart."""
    dataset = _dataset("user", "brand", "product")
    counts = Counter(dataset.train.table["product"].to_numpy()[dataset.train.label > 0])
    expected = [counts[item] for item in dataset.test.table["product"].to_numpy()]
    assert popularity_scores(RANKER, dataset).tolist() == expected


def test_an_ambiguous_item_is_not_guessed():
    """The note says how to choose."""
    dataset = _dataset("product", "slot")
    assert popularity_scores(RANKER, dataset) is None
    assert "could be product or slot" in popularity_notes(RANKER, dataset)[0]
    assert popularity_scores(RANKER.with_settings({"item": "product"}), dataset) is not None


def test_any_k_can_be_set_and_is_restored_from_the_lineage():
    """The primary metric's k is always measured."""
    model = replace(RANKER, metric="recall_3")
    model = model.with_settings(model.with_settings({"top_k": "20,5"}).settings())
    assert model.top_k_metrics[1::2] == ("recall_3", "recall_5", "recall_20")
    assert is_higher_better(model.metric)


@pytest.mark.parametrize(
    "changes",
    [{"top_k": 0}, {"top_k": 2.5}, {"metric": "recall_0"}, {"answer": "value", "top_k": 5}],
)
def test_an_unusable_k_is_refused(changes):
    """It must be a positive integer, for a model that ranks."""
    with pytest.raises(DefinitionError, match=r"top_k|recall_0"):
        replace(RANKER, **changes)
