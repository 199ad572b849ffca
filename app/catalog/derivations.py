"""Describes derived sources, and checks their schedules."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from textwrap import dedent
from typing import cast

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.results import DerivationFields
from tondo.app.errors import DefinitionError
from tondo.features.definitions.derivations import RayData, Select, upstream_sources
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Derivation, Source
from tondo.features.durations import duration


def describe_derivation(derivation: Derivation) -> DerivationFields:
    """Returns a derivation's code, inputs and options in readable form."""
    inputs = cast("dict[str, Source]", derivation.inputs)
    fields: DerivationFields = {"inputs": {alias: source.name for alias, source in inputs.items()}}
    if isinstance(derivation, Select):
        fields["sql"] = dedent(derivation.sql).strip()
        if derivation.memory is not None:
            fields["memory"] = int(derivation.memory)
    elif isinstance(derivation, RayData):
        fields["function"], fields["digest"] = derivation.code.name, derivation.code.digest
    if derivation.lookback is not None:
        fields["lookback"] = duration(derivation.lookback)
    if derivation.time_limit is not None:
        fields["timeLimit"] = duration(derivation.time_limit)
    return fields


def derived_sources(sources: Iterable[Source]) -> list[Source]:
    """Returns the derived ones among the sources and all their inputs, upstream first."""
    ordered = (each for source in sources for each in (*upstream_sources(source), source))
    return list({each.name: each for each in ordered if each.derived is not None}.values())


def check_refresh_schedules(resources: Sequence[Resource], library: Library) -> None:
    """Raises DefinitionError for a schedule of a source that is not derived."""
    sources = {source.name: source for source in library.sources()}
    for schedule in (each for each in resources if each.kind == "Schedule"):
        source = sources.get(schedule.spec.get("source", ""))
        if source is not None and source.derived is None:
            raise DefinitionError(
                f"{schedule.address}: source {source.name!r} is not derived",
                "Name a source that has derived=, or use view: to materialize a view.",
            )
