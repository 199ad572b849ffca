"""The columns that a view reads from previous events, and the checks for ``previous()``."""

from __future__ import annotations

from dataclasses import dataclass

from tondo.features.definitions.view_parts import ViewParts
from tondo.features.durations import duration
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.previous import (
    WINS_TIE_COLUMN,
    hidden_column,
    node_by,
    node_within,
    previous_nodes,
)
from tondo.features.language.types import infer_dtype
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean


@dataclass(frozen=True, slots=True)
class PreviousColumns:
    """The columns that a view's ``previous()`` calls read, regardless of the selected features.

    Attributes:
        values: The columns read from previous events, by name. In this order, they break ties.
        groupings: Each distinct ``by``, which is empty for a call without one.
    """

    values: tuple[str, ...]
    groupings: tuple[tuple[str, ...], ...]

    @classmethod
    def from_view(cls, view: ViewParts) -> PreviousColumns:
        """Collects the columns of all the view's ``previous()`` calls."""
        nodes = [*previous_nodes(*view.aggregations.values())]
        values = {view.source.event_time, *(n for node in nodes for n in node.args[0].names())}
        return cls(tuple(sorted(values)), tuple(sorted({*map(node_by, nodes)})))

    @property
    def inputs(self) -> tuple[str, ...]:
        """The source columns in ``values`` and ``groupings``."""
        return tuple(dict.fromkeys((*self.values, *(n for by in self.groupings for n in by))))


def hidden_types(view: ViewParts) -> dict[str, DType]:
    """Returns the types of the hidden columns that a view's aggregations can read."""
    columns, types = PreviousColumns.from_view(view), view.source.view_columns
    copies = {hidden_column(n, by): types[n] for by in columns.groupings for n in columns.values}
    return {WINS_TIE_COLUMN: "bool", **copies}


def check_previous(view: ViewParts, aggregation: Aggregation) -> None:
    """Raises DefinitionError if the view's source cannot support a ``previous()`` call."""
    source = view.source
    for node in previous_nodes(aggregation):
        if source.before_image is not None:
            raise DefinitionError(
                "the source can retract rows (before_image=), but previous() cannot be reversed",
                "Use a source without before_image=.",
            )
        if source.has_facts and node_within(node) is not None:
            raise DefinitionError(
                f"source {source.name!r} has no event_time=, so previous() cannot use within=",
                "Remove within=.",
            )
        _check_retention(view, aggregation, node_within(node))
        if not source.is_open:
            infer_dtype(node.args[0], source.view_columns)
            _check_columns(node.args[0].names(), node_by(node), source.view_columns)


def _check_retention(view: ViewParts, aggregation: Aggregation, within: int | None) -> None:
    keep, max_age = view.source.keep, aggregation.max_event_age(view.hop)
    if keep is None or max_age is None:
        return  # the view rejects keep= without a window
    spare = keep - max_age
    if within is None or within > spare:
        raise DefinitionError(
            f"the previous event may be older than source {view.source.name!r} retains",
            f"Pass previous(…, within=…) with at most {duration(spare)}, or remove keep=."
            if spare > 0
            else "Shorten the window and pass previous(…, within=…), or remove keep=.",
        )


def _check_columns(values: tuple[str, ...], by: tuple[str, ...], types: dict[str, DType]) -> None:
    for name in values:
        if types[name].startswith("map<"):
            raise DefinitionError(
                f"previous() cannot read the map {name!r}",
                "Reduce the map in the joined view, and read that feature.",
            )
    for name in by:
        if name not in types:
            raise DefinitionError(
                f"previous(by={name!r}): column not found", did_you_mean(name, types, "columns")
            )
        if types[name] not in ("str", "int", "bool", "time"):
            raise DefinitionError(
                f"previous(by={name!r}) cannot group by a column of type {types[name]}",
                "Use a str, int, bool or time column.",
            )


def chain_lifetime(view: ViewParts) -> int | None:
    """Returns how long (µs) an event can matter to ``previous(by=)``, if not forever."""
    limits = [
        node_within(n) or 0 for n in previous_nodes(*view.aggregations.values()) if n.args[1:]
    ]
    # After an outage, a topic's punctual events can be of any age.
    if view.source.lateness is None or view.source.topic or not limits or not all(limits):
        return None
    return max(limits) + int(view.source.lateness)
