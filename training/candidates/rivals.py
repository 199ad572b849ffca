"""Ranks the relevant test items in the lists of the champion and of the most popular items.

Each makes its own lists, so that a better retrieval counts in the comparison.
"""

from __future__ import annotations

from contextlib import closing

import numpy as np
import pyarrow as pa

from tondo.training.candidates.retriever import Retriever, pair_rows
from tondo.training.candidates.run_candidates import RANK
from tondo.training.candidates.training_pairs import LabeledQueries
from tondo.training.package import Package
from tondo.training.package.arrays import Floats, Ints
from tondo.training.package.candidates.selection import MAX_CANDIDATES, QUERY
from tondo.training.package.plan_pruning import narrow_plan
from tondo.training.package.scoring import score_table
from tondo.training.rows.groups import find_rows, list_ranks

_ROUND_PAIRS = 5_000_000


def champion_ranks(queries: LabeledQueries, retriever: Retriever, package: Package) -> pa.Table:
    """Returns the relevant test pairs that a model lists, with their ``RANK``."""
    pairs, scores = queries.candidates(retriever, _test_queries(queries)), np.zeros(0)
    if len(pairs):
        rows = retriever.features(package.plan, pair_rows(queries.rows, pairs))
        with closing(package.open_runtime()) as runtime:
            scores = score_table("the champion", package, runtime, rows)
    return _relevant_ranks(queries, pairs, scores, MAX_CANDIDATES)


def popular_ranks(queries: LabeledQueries, retriever: Retriever, length: int) -> pa.Table:
    """Returns the ``RANK`` of relevant test pairs in lists ordered by popularity in training.

    The lists obey the model's catalog, filter and exclusions, and have up to ``length`` items.
    """
    item, relevant, numbers = queries.model.item, queries.relevant, _test_queries(queries)
    is_learned = queries.is_in("train") | (
        queries.is_in("validate") & (queries.model.refit is True)
    )
    learned = relevant.filter(is_learned[np.asarray(relevant[QUERY])])
    counts = learned.group_by(item).aggregate([([], "count_all")])
    items = counts.sort_by([("count_all", "descending"), (item, "ascending")])[item]
    items, parts = items[:MAX_CANDIDATES], [relevant.select([QUERY, item])[:0]]
    excluded = _excluded_pairs(queries, retriever, numbers)
    sizes, step = np.zeros(len(queries.rows), np.int64), 2 * length
    while len(items) and len(numbers := numbers[sizes[numbers] < length]):
        step = max(1, min(step, len(items), _ROUND_PAIRS // len(numbers)))
        block = items.take(np.tile(np.arange(step), len(numbers)))
        pairs = pa.table({QUERY: np.repeat(numbers, step), item: block})
        for others in excluded:
            pairs = pairs.filter(find_rows(pairs, others, pairs.column_names) < 0)
        parts.append(pairs.filter(retriever.meets_condition(queries.rows, pairs)))
        sizes += np.bincount(parts[-1][QUERY], minlength=len(sizes))
        items, step = items[step:], 4 * step
    pairs = pa.concat_tables(parts)
    return _relevant_ranks(queries, pairs, np.zeros(len(pairs)), length)


def _excluded_pairs(queries: LabeledQueries, retriever: Retriever, numbers: Ints) -> list[pa.Table]:
    if not (plan := retriever.plan).exclude:
        return []
    lists = retriever.features(narrow_plan(plan.plan, plan.exclude), queries.rows.take(numbers))
    return [
        pa.table(
            {QUERY: numbers[np.asarray(each.value_parent_indices())], plan.item: each.flatten()}
        )
        for each in map(pa.ChunkedArray.combine_chunks, lists.columns)
    ]


def _test_queries(queries: LabeledQueries) -> Ints:
    return queries.useful[queries.is_in("test")[queries.useful]]


def _relevant_ranks(
    queries: LabeledQueries, pairs: pa.Table, scores: Floats, length: int
) -> pa.Table:
    columns = [QUERY, queries.model.item]
    ranks = list_ranks(np.asarray(pairs[QUERY]), scores, np.ones(len(pairs), np.bool_))
    is_kept = (find_rows(pairs, queries.relevant, columns) >= 0) & (ranks < length)
    pairs = pairs.select(columns).append_column(RANK, pa.array(ranks)).filter(is_kept)
    return pair_rows(queries.rows.select(queries.model.group_columns), pairs).drop_columns(QUERY)
