"""Turns queries into the labeled pairs that a ranker is trained and tested on."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.durations import DAY
from tondo.features.errors import BadInput
from tondo.features.language.expressions import Col
from tondo.features.offline.retrieval.splits import is_in_split
from tondo.features.values.distinct import sorted_distinct
from tondo.training.candidates.retriever import Retriever, pair_rows
from tondo.training.canvas import CanvasModel
from tondo.training.package.arrays import Ints
from tondo.training.package.candidates.selection import QUERY
from tondo.training.package.output_definitions import OutputDefinitions
from tondo.training.rows.frame_files import Mask
from tondo.training.rows.groups import RETRIEVED, find_rows, list_ranks
from tondo.training.rows.labeled_spine import read_times
from tondo.training.rows.spine import LABEL

MAX_PAIRS = 100_000_000


@dataclass(frozen=True, eq=False)
class LabeledQueries:
    """A model's queries, and their ``relevant_pairs``."""

    model: CanvasModel
    rows: pa.Table
    relevant: pa.Table

    @cached_property
    def useful(self) -> Ints:
        """The queries with a relevant item. No loss or metric of a ranking reads the others."""
        return sorted_distinct(self.relevant[QUERY])

    def is_in(self, split: str) -> Mask:
        """Marks the queries of a split."""
        return is_in_split(self.rows, self.model.spine.time, self.model.split.bounds()[split])

    def candidates(self, retriever: Retriever, numbers: Ints) -> pa.Table:
        """Returns the candidates of some queries. Raises BadInput if there may be too many."""
        self._check_size(retriever, len(numbers))
        rows = self.rows.take(numbers)
        times = read_times(rows, self.model.spine.time)
        if self.model.spine.every is None:  # as if the index were materialized every midnight
            times = times - times % int(DAY)
        pairs = retriever.candidates(rows, times)
        return pairs.set_column(0, QUERY, pa.array(numbers[np.asarray(pairs[QUERY])]))

    def _check_size(self, retriever: Retriever, count: int) -> None:
        plan = retriever.plan
        lengths = (OutputDefinitions(plan.plan).max_length(Col(name)) for name in plan.lists)
        each = sum(lengths) + (plan.nearest.count if plan.nearest else 0)
        if count * each > MAX_PAIRS:
            share = count * each // MAX_PAIRS + 2
            raise BadInput(
                f"{self.model.family}: {count:,} rows with up to {each:,} candidates each are more "
                f"than the limit of {MAX_PAIRS:,} pairs",
                "Train on some of the users, with "
                f'Spine(where=col("{self.model.row_keys[0]}").hash_bucket({share}) == 0).',
            )


def training_pairs(queries: LabeledQueries, retriever: Retriever) -> pa.Table:
    """Returns a spine with ``LABEL`` and ``RETRIEVED``, by query and in serving's order.

    Raises BadInput if a split has no relevant candidate to learn from.
    """
    numbers = sorted_distinct(queries.useful, np.flatnonzero(queries.is_in("validate")))
    pairs, relevant = queries.candidates(retriever, numbers), queries.relevant
    matches = find_rows(pairs, relevant, [QUERY, queries.model.item])
    labels = np.append(relevant[LABEL], 0.0)[matches]
    pairs = pairs.append_column(LABEL, pa.array(labels))
    _check_hits(queries, np.asarray(pairs[QUERY])[labels > 0])
    is_missed = ~np.isin(np.arange(len(relevant)), matches)
    # The ranker never scores a missed item, so only the metrics need it.
    missed = relevant.filter(is_missed & ~queries.is_in("train")[np.asarray(relevant[QUERY])])
    parts = (
        part.append_column(RETRIEVED, pa.repeat(is_retrieved, len(part)))
        for part, is_retrieved in ((_sample(queries, pairs), True), (missed, False))
    )
    pairs = pa.concat_tables(parts, promote_options="permissive").sort_by(QUERY)
    return pair_rows(queries.rows, pairs).drop_columns(QUERY)


def _sample(queries: LabeledQueries, pairs: pa.Table) -> pa.Table:
    """Keeps a uniform sample of the negatives of each training query that has a positive.

    Validation queries without a relevant item keep one row, for the drift baseline.
    """
    assert queries.model.candidates is not None
    numbers, is_negative = np.asarray(pairs[QUERY]), np.asarray(pc.equal(pairs[LABEL], 0))
    limits, is_training = np.ones(len(queries.rows)), queries.is_in("train")
    limits[queries.useful] = np.inf
    limits[is_training] = 0
    limits[numbers[~is_negative & is_training[numbers]]] = (
        queries.model.candidates.negatives or np.inf
    )
    draws = np.random.default_rng(0).random(len(pairs))
    return pairs.filter(~is_negative | (list_ranks(numbers, draws, is_negative) < limits[numbers]))


def _check_hits(queries: LabeledQueries, hits: Ints) -> None:
    for split in ("train", "validate"):
        if not (is_inside := queries.is_in(split))[hits].any():
            count = int(is_inside[np.asarray(queries.relevant[QUERY])].sum())
            raise BadInput(
                f"{queries.model.family}: none of the {count:,} relevant items of the {split} "
                "period is a candidate",
                "Check where= and exclude=, and that the catalog had the items at that time."
                if count
                else "An item is relevant if it has events in the label's window, and its label "
                "is above 0.",
            )
