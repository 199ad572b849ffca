"""Finds a request's candidates, scores them, and keeps the best."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from random import randrange
from typing import Any

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import Unavailable
from tondo.features.language.expressions import Col
from tondo.features.online.blocks import NO_ROWS, BlockReader, ServedBlock
from tondo.features.system.deadline import current_deadline
from tondo.serving.errors import UnknownExclusions
from tondo.serving.inputs.degradation import Degradation, compute_degradation
from tondo.serving.inputs.plan import RequestShape, request_shape
from tondo.serving.models.fallback import NoFeatures
from tondo.serving.models.model import LoadedModel, Recommendation
from tondo.serving.monitoring.input_counts import InputObserver
from tondo.serving.recommending.pairs import PairLayout
from tondo.serving.recommending.shared_reads import REQUEST_CELLS
from tondo.training.package.arrays import Floats
from tondo.training.package.candidates.index import ItemIndex
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.candidates.selection import best_first, gather_candidates
from tondo.training.package.candidates.vectors import Encoder
from tondo.training.package.output_definitions import OutputDefinitions

_NO_INDEX = Degradation(2, {"nearest": "missing"})
_NO_CONDITION = Degradation(2, {"where": "missing"})


@dataclass(frozen=True, slots=True, eq=False)
class Recommender:
    """Finds and ranks the candidates of a loaded model.

    Attributes:
        shape: The keys and fields of a request with ``k``, and the outputs of ``query_reader``.
        pair_reader: Reads the plan of ``layout``.
        watch: Receives one random candidate of each request. All of them would repeat the user's
            features, and a test for drift would take those for independent evidence.
        index: Returns the current index, or raises Unavailable.
        size: How many candidates a request can have, besides those that it lists itself.
        shared_lists: The last value of each list that is the same for everyone. Erasing one of its
            items makes it unreadable until its view is rebuilt, which must not stop all requests.
    """

    plan: CandidatePlan
    shape: RequestShape
    layout: PairLayout
    query_reader: BlockReader
    pair_reader: BlockReader
    watch: InputObserver
    encoder: Encoder | None
    index: Callable[[], ItemIndex] | None
    size: int = field(init=False)
    shared_lists: dict[str, Any] = field(init=False)

    def __post_init__(self) -> None:
        plan, definitions = self.plan, OutputDefinitions(self.plan.plan)
        size = sum(definitions.max_length(Col(name)) for name in plan.lists)
        object.__setattr__(self, "size", size + (plan.nearest.count if plan.nearest else 0))
        names = (name for name in plan.lists if not plan.inputs_of(name))
        object.__setattr__(self, "shared_lists", dict.fromkeys(names))

    def recommend(
        self,
        model: LoadedModel,
        k: int,
        rows: Sequence[dict[str, object]],
        query_time: int,
        also_exclude: Collection[Any] = (),
    ) -> Recommendation:
        """Returns the best ``k`` items for the request's one row, as of ``query_time`` (UTC µs).

        Raises NoFeatures if a failure leaves no items, UnknownExclusions and DeadlinePassed.
        """
        token = REQUEST_CELLS.set({})
        try:
            items, degradation = self._find_items(rows, query_time, also_exclude)
            current_deadline().check()
            pairs = self._pair_rows(rows[0], items)
            if not pairs:
                return self._no_items(degradation)
            served = self.pair_reader.read(pairs, [query_time] * len(pairs))
        finally:
            REQUEST_CELLS.reset(token)
        kept, has_failed = self.layout.check(served)
        degradation = degradation.merge(compute_degradation(self.layout.outputs, served))
        if has_failed:
            degradation = degradation.merge(_NO_CONDITION)
        if not len(kept):
            return self._no_items(degradation)
        current_deadline().check()
        scores = self._score(model, self.layout.ranker_rows(served, kept))
        order = best_first(scores)[:k]
        best = kept[order]
        best_pairs = [pairs[number] for number in best.tolist()]
        names = [each.name for each in (*model.plan.keys, *model.plan.fields)]
        if len(names) < len(pairs[0]):  # the log must not get the request's lists with every row
            best_pairs = [{name: pair[name] for name in names} for pair in best_pairs]
        features = self.layout.ranker_rows(served, best)
        return Recommendation(
            scores[order].tolist(), features, degradation, item=self.plan.item, pairs=best_pairs
        )

    def excluded_items(self, rows: Sequence[dict[str, object]], query_time: int) -> list[Any]:
        """Returns the items that the request's user must not get. Raises UnknownExclusions."""
        token = REQUEST_CELLS.set({})
        try:
            features, _ = self._read_query(rows, query_time)
        finally:
            REQUEST_CELLS.reset(token)
        return [item for name in self.plan.exclude for item in features[name] or ()]

    def _read_query(
        self, rows: Sequence[dict[str, object]], query_time: int
    ) -> tuple[dict[str, Any], Degradation]:
        served, outputs = self.query_reader.read(rows, [query_time]), self.shape.outputs
        values = served.values()[0]
        degradation = compute_degradation(outputs, served)
        for name in self.plan.exclude if degradation.level else ():
            # A list whose source is behind is still the newest that the store has.
            problem = degradation.features.get(name)
            if problem and (problem not in ("stale", "ambiguous") or served[0].is_overdue):
                raise UnknownExclusions(
                    f"no items can be recommended, because {name}, which lists the items to "
                    "exclude, could not be read",
                    "Run tondo status to check the online store. If only this user fails, correct "
                    "the events that make the list an error.",
                )
        return dict(zip(outputs, values, strict=True)), degradation

    def _find_items(
        self, rows: Sequence[dict[str, object]], query_time: int, also_exclude: Collection[Any]
    ) -> tuple[dict[Any, float | None], Degradation]:
        plan, (features, degradation) = self.plan, self._read_query(rows, query_time)
        gather = partial(gather_candidates, plan, features, also_exclude=also_exclude)
        for name, last_items in self.shared_lists.items():
            if degradation.features.get(name) == "missing":
                features[name] = last_items
            self.shared_lists[name] = features[name]
        if not (plan.nearest and self.encoder and self.index):
            return gather(), degradation
        try:
            index = self.index()
        except Unavailable:
            return gather(), degradation.merge(_NO_INDEX)
        vector = self.encoder.encode_row([features[name] for name in plan.nearest.query])
        return gather(index, vector), degradation

    def _pair_rows(
        self, row: dict[str, object], items: dict[Any, float | None]
    ) -> list[dict[str, object]]:
        item, score = self.plan.item, self.plan.nearest.score if self.plan.nearest else ""
        pairs = []
        for key, similarity in items.items():
            pair = row.copy()
            pair[item] = key
            if score:
                pair[score] = similarity
            pairs.append(pair)
        return pairs

    def _score(self, model: LoadedModel, served: ServedBlock) -> Floats:
        matrix = model.matrix(served)
        scores, row = model.predict(matrix), randrange(len(matrix))
        self.watch(matrix[row : row + 1].copy(), scores[row : row + 1].copy())
        return scores

    def _no_items(self, degradation: Degradation) -> Recommendation:
        problems = degradation.features.items()
        if failed := [name for name, problem in problems if problem in ("default", "missing")]:
            raise NoFeatures(
                f"no items can be recommended, because {', '.join(failed[:3])} could not be read",
                "Try again. To check the online store and the index, run: tondo status",
            )
        return Recommendation([], NO_ROWS, degradation, item=self.plan.item, pairs=[])


def query_plan(plan: CandidatePlan) -> ServicePlan:
    """Returns what to read before any item is known. As in the condition, no default filters."""
    outputs = tuple(
        replace(output, default=None) if output.column in plan.filter_arguments else output
        for output in plan.query_plan.outputs
    )
    return replace(plan.query_plan, outputs=outputs)


def pair_shape(shape: RequestShape, item: str) -> RequestShape:
    """Returns the ranker's shape, whose error for a missing item also suggests ``k``."""
    hint = 'To get the best items instead, add "k": 10.'
    keys = (replace(key, alternative=hint) if key.name == item else key for key in shape.keys)
    return replace(shape, keys=tuple(keys))


def recommendation_shape(plan: CandidatePlan) -> RequestShape:
    """Returns the shape of a request with ``k``: the service's, without what Tondo fills in."""
    shape = request_shape(replace(plan.plan, outputs=plan.query_plan.outputs))
    keys, fields, shared = (
        tuple(each for each in group if each.name not in plan.filled_columns)
        for group in (shape.keys, shape.fields, shape.shared)
    )
    return replace(shape, keys=keys, fields=fields, shared=shared, filled=plan.filled_columns)
