"""The metrics of recommended lists, against scikit-learn and plain loops."""

from __future__ import annotations

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st
from sklearn.metrics import dcg_score

from tondo.training.package.answer import Answer
from tondo.training.rows.groups import group_ids
from tondo.training.scoring.metrics import Outcomes, compute_metrics

SMALL = st.integers(0, 3)


def dcg(labels):
    gains = [2**label - 1 for label in (*labels, 0, 0)]
    return dcg_score([gains], [-np.arange(len(gains))])


@given(st.lists(st.tuples(SMALL, SMALL, SMALL, st.booleans()), min_size=1, max_size=30))
def test_a_missed_item_counts_whatever_its_score_and_ties_keep_their_order(rows):
    expected = []
    for number in {row[0] for row in rows if row[1]}:
        members = sorted((row for row in rows if row[0] == number), key=lambda row: -row[2])
        listed = [label for _, label, _, is_retrieved in members if is_retrieved]
        ideal = sorted((row[1] for row in members if row[1]), reverse=True)
        hits = sum(label > 0 for label in listed[:3])
        expected.append((dcg(listed) / dcg(ideal), hits / 3, hits / len(ideal)))
    group, label, score, is_retrieved = map(np.array, zip(*rows, strict=True))
    outcomes = Outcomes(label * 1.0, score * 1.0, group).listing(is_retrieved)
    values = [*compute_metrics(outcomes, Answer("ranking"), ["precision_3", "recall_3"]).values()]
    assert values == (pytest.approx(np.mean(expected, 0)) if expected else [None] * 3)


@given(st.lists(st.tuples(st.none() | SMALL, st.sampled_from([None, "", "a"]))))
def test_groups_are_numbered_in_the_order_of_their_first_rows(rows):
    schema = pa.schema({"a": pa.int64(), "b": pa.string()})
    table = pa.Table.from_pylist([{"a": a, "b": b} for a, b in rows], schema)
    assert group_ids(table, ["a", "b"]).tolist() == [*map([*dict.fromkeys(rows)].index, rows)]
