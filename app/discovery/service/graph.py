"""Lineage as a graph: everything that a thing is made of, and everything that depends on it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from functools import cache

from tondo.app.discovery.results import LineageGraph
from tondo.app.discovery.service.index import FeatureIndex
from tondo.app.errors import NotFound

_KINDS = ("column", "feature", "service", "model", "deployment")
"""In the order in which data flows."""
_KIND_OF = {
    "source": "Source",
    "service": "FeatureService",
    "model": "ModelFamily",
    "deployment": "Deployment",
}


def graph_of(index: FeatureIndex, thing: str, is_seen: Callable[[str], bool]) -> LineageGraph:
    """The things around one, each with its ``depth``, and the ``links`` along which data flows.

    ``thing`` is named as in ``lineage``. ``hidden`` counts what may not be seen. Raises NotFound
    for a thing that does not exist or may not be seen.
    """
    around = {thing, *index.made_of(thing), *index.readers(thing)}
    if len(around) == 1 or not is_seen(thing):
        raise NotFound(
            f'"{thing}" not found',
            "Name a thing as feature/VIEW:FEATURE or column/SOURCE.COLUMN.",
        )
    inputs = _without_groups(index.reads_among(around))
    shown = {each for each in around if not _is_group(each)}
    seen = {each for each in shown if is_seen(each)}
    links = [
        (read, reader) for reader in sorted(seen) for read in sorted(inputs(reader)) if read in seen
    ]
    linked = {each for link in links for each in link} | ({thing} & seen)
    depths = _depths(linked, links)
    return {
        "of": thing,
        "things": [
            {"thing": each, "kind": kind, "name": name, "depth": depths[each]}
            for each in sorted(linked, key=lambda each: (depths[each], each))
            for kind, _, name in [each.partition("/")]
        ],
        "links": [{"from": read, "to": reader} for read, reader in links],
        "hidden": len(shown) - len(seen),
    }


def addresses_of(thing: str) -> tuple[str, ...]:
    """The resources that a thing may belong to, likeliest first; none for request fields."""
    kind, _, name = thing.partition("/")
    if kind == "feature":
        view = name.partition(":")[0]
        return f"FeatureView/{view}", f"RequestView/{view}"
    if kind == "column":
        parts = name.split(".")  # names of sources and of columns may contain dots
        sources = (".".join(parts[:end]) for end in range(len(parts) - 1, 0, -1))
        return () if parts[0] == "request" else tuple(f"Source/{source}" for source in sources)
    return (f"{_KIND_OF.get(kind, kind)}/{name}",)


def _is_group(thing: str) -> bool:
    """Whether a name stands for several things: a whole view, or its keys and times."""
    return thing.endswith(":*") or thing.startswith("events/")


def _without_groups(reads: list[tuple[str, str]]) -> Callable[[str], frozenset[str]]:
    """The inputs of each thing; those of a view count for who reads the view.

    Keys and times are left out, because every feature needs them.
    """
    known = defaultdict(list)
    for reader, read in reads:
        if not read.startswith("events/"):
            known[reader].append(read)

    def inputs(thing: str) -> Iterator[str]:
        for read in known[thing]:
            if _is_group(read):
                yield from inputs(read)
            else:
                yield read

    return lambda thing: frozenset(inputs(thing))


def _depths(things: set[str], links: list[tuple[str, str]]) -> Mapping[str, int]:
    """How far each thing is from the columns; all of one kind but features are equally far."""
    inputs = defaultdict(list)
    for read, reader in links:
        inputs[reader].append(read)

    @cache
    def steps(thing: str) -> int:
        """The longest way from a feature to one that reads columns only."""
        return max((1 + steps(e) for e in inputs[thing] if e.startswith("feature/")), default=0)

    kinds = {each: _KINDS.index(each.partition("/")[0]) for each in things}
    deepest = max((steps(each) for each, kind in kinds.items() if kind == 1), default=0)
    return {
        each: kind + (steps(each) if kind == 1 else deepest if kind > 1 else 0)
        for each, kind in kinds.items()
    }
