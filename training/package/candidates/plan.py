"""A model's candidates, resolved against its feature service. Features are output columns."""

from __future__ import annotations

import hashlib
import operator
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from functools import cached_property, reduce
from typing import Any

from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.plan import OutputFeature, RequestPlan, ServicePlan
from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.definitions.views import FeatureView, RequestView
from tondo.features.language.expressions import Expr, Ref
from tondo.features.online.view_ids import index_id
from tondo.features.values.dtypes import DType
from tondo.training.package.plan_pruning import narrow_plan

EXCLUDE_COUNT = "tondo_exclude__count"
"""The column of ``offline_query_plan`` that is null if a list in ``exclude`` is an error."""


@dataclass(frozen=True, slots=True)
class NearestPlan:
    """A search by vectors.

    Attributes:
        query: The inputs of the query tower in its own order, or the one embedding.
        items: The same for the items.
        score: The request field that receives the similarity, if any.
        model: The two-tower version's name, or "" for embeddings.
        digest: That version's digest. The ranker's package contains a copy of it.
    """

    query: tuple[str, ...]
    items: tuple[str, ...]
    count: int
    metric: str
    score: str = ""
    model: str = ""
    digest: str = ""


@dataclass(frozen=True, eq=False)
class CandidatePlan:
    """Everything that decides which items a ranker scores.

    Attributes:
        plan: The whole service. The ranker's own plan leaves out the lists and the embeddings.
        item: The key column of the items.
        exists: Whether an item is in the catalog. It is never true for an unknown or erased item.
    """

    plan: ServicePlan
    item: str
    exists: Expr
    lists: tuple[str, ...] = ()
    nearest: NearestPlan | None = None
    where: Expr | None = None
    exclude: tuple[str, ...] = ()

    @property
    def item_dtype(self) -> DType:
        """The type of the items' key."""
        return self.plan.key_columns[self.item]

    @property
    def filled_columns(self) -> tuple[str, ...]:
        """The ranker's inputs that come from the candidates, instead of from the request."""
        score = self.nearest.score if self.nearest else ""
        return (self.item, score) if score else (self.item,)

    @property
    def catalog_view(self) -> FeatureView:
        """The view whose entities are the items."""
        return narrow_plan(self.plan, self.exists.names()).views[0].view

    @cached_property
    def condition(self) -> Expr:
        """What must be true of a candidate at the time of the request."""
        return self.exists if self.where is None else self.exists & self.where

    @cached_property
    def filter_arguments(self) -> tuple[str, ...]:
        """The features of the user and the request that ``where`` reads."""
        names = () if self.where is None else self.where.names()
        return tuple(name for name in names if self.item not in self.inputs_of(name))

    @cached_property
    def filter_columns(self) -> tuple[str, ...]:
        """The items' features that the index keeps, because ``where`` depends on the request."""
        names = self.where.names() if self.where is not None and self.filter_arguments else ()
        return tuple(sorted({*names} - {*self.filter_arguments}))

    @property
    def index_condition(self) -> Expr:
        """What must be true of an item for it to be in the index."""
        return self.exists if self.filter_arguments else self.condition

    @cached_property
    def query_plan(self) -> ServicePlan:
        """What is read once for each request, before any item is known."""
        search = (*self.nearest.query, *self.filter_arguments) if self.nearest else ()
        return narrow_plan(self.plan, {*self.lists, *self.exclude, *search})

    @cached_property
    def offline_query_plan(self) -> ServicePlan:
        """Adds ``EXCLUDE_COUNT``, since in a join an error looks like a user without events."""
        plan = self.query_plan
        lists = [each for each in plan.outputs if each.column in self.exclude]
        if not lists:
            return plan
        role, _, name = EXCLUDE_COUNT.partition("__")
        count = reduce(operator.add, (Ref(each.ref).length().fill_null(0) for each in lists))
        schema = {f"@{each.ref}": each.dtype for each in lists} | {f"@{name}": "int"}
        request = RequestPlan(
            RequestView(role, {}, {name: count}), (name,), ((name, count),), schema
        )
        output = OutputFeature(EXCLUDE_COUNT, role, name, "int")
        return replace(plan, requests=(*plan.requests, request), outputs=(*plan.outputs, output))

    @cached_property
    def filter_plan(self) -> ServicePlan:
        """What ``condition`` reads for each candidate."""
        return narrow_plan(self.plan, self.condition.names())

    @cached_property
    def index_plan(self) -> ServicePlan:
        """What is read for every item to build the index. It needs only the item's key."""
        assert self.nearest is not None
        names = {*self.nearest.items, *self.condition.names()} - {*self.filter_arguments}
        return narrow_plan(self.plan, names)

    @cached_property
    def index_fingerprint(self) -> str:
        """Identifies the index's definition. Versions with the same one can share an index."""
        assert self.nearest is not None
        nearest, plan = self.nearest, self.index_plan
        features = {}
        for output in plan.outputs:  # one by one, so that their order in the service is ignored
            part = narrow_plan(plan, [output.column])
            features[output.column] = ServicePlan(
                "", part.views, part.requests, part.outputs, computed_keys=part.computed_keys
            ).fingerprint
        rows = sorted(features.items()), to_data(self.index_condition), self.filter_columns
        search = nearest.items, nearest.metric, nearest.digest, nearest.count
        return hashlib.sha256(to_canonical_json([*rows, *search])).hexdigest()[:16]

    @cached_property
    def index_id(self) -> str:
        """The index's id in the online store."""
        return index_id(self.catalog_view, self.index_fingerprint)

    @cached_property
    def index_hint(self) -> str:
        """Says how to build the index."""
        return f"Run: tondo features materialize {self.catalog_view.name}"

    def inputs_of(self, column: str) -> set[str]:
        """Returns the keys and request fields that one of the service's outputs needs."""
        plan = narrow_plan(self.plan, [column])
        return {*plan.key_columns, *plan.request_columns}

    def data(self) -> dict[str, Any]:
        """Serializes the plan for ``parse_candidates``."""
        return {
            "plan": to_data(self.plan),
            "item": self.item,
            "exists": to_data(self.exists),
            "lists": self.lists,
            "nearest": self.nearest and asdict(self.nearest),
            "where": to_data(self.where),
            "exclude": self.exclude,
        }


def parse_candidates(data: Mapping[str, Any]) -> CandidatePlan:
    """Parses the result of ``CandidatePlan.data``."""
    if nearest := data["nearest"]:
        nearest = NearestPlan(**nearest | {n: tuple(nearest[n]) for n in ("query", "items")})
    return CandidatePlan(
        plan=from_data(data["plan"]),
        item=data["item"],
        exists=from_data(data["exists"]),
        lists=tuple(data["lists"]),
        nearest=nearest,
        where=from_data(data["where"]),
        exclude=tuple(data["exclude"]),
    )
