"""The index of the registry finds exactly what a look at every version finds."""

from __future__ import annotations

import operator
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tondo.app.installation.postgres import PostgresSchema
from tondo.features.testing import ManualClock
from tondo.training.gallery import (
    Condition,
    Lineage,
    Metric,
    ModelVersion,
    Search,
    index,
)
from tondo.training.gallery.database import Database
from tondo.training.gallery.search import SearchAttribute, normalize_value, searchable_attributes
from tondo.training.gallery.sql import SqlGallery

Known = list[tuple[ModelVersion, set[SearchAttribute]]]

VALUES = (0, 1, 2, 0.5, "eta", "Zeta", "b", "2")
NAMES = ("auc", "depth", "team", "table", "parent", "alias", "family", "version", "created")
CONDITIONS = st.builds(
    Condition,
    st.sampled_from(NAMES),
    st.sampled_from(["=", "!=", "<", "<=", ">", ">=", "~"]),
    st.sampled_from([*VALUES, "lake.b", "f0:1", "f1", "champion"]),
)
SEARCHES = st.builds(
    Search,
    st.lists(CONDITIONS, max_size=3).map(tuple),
    sort=st.sampled_from(["created", "auc", "depth", "team"]),
    descending=st.booleans(),
    limit=st.none() | st.integers(1, 5),
)


def fill(gallery: SqlGallery, clock: ManualClock) -> Known:
    """Thirty versions of three families, some without metrics, labels or parameters."""
    created = []
    for i in range(30):
        clock.advance(i % 2)
        parameters = {"depth": VALUES[i % 8]} if i % 3 else {}
        line = Lineage(parameters=parameters, snapshots={f"lake.{'abc'[i % 3]}": i, "lake.x": 1})
        metrics = (Metric("auc", (i * 7 % 10) / 10 if i % 5 else None), Metric("auc", 2, "train"))
        draft = ModelVersion(f"f{i % 3}", f"{i:064x}", "s", metrics=metrics, lineage=line)
        parents = (i // 3,) if i > 2 else ()
        made = gallery.create(replace(draft, lineage=replace(line, parents=parents)))
        created.append((made.family, made.version))
        if i % 4:
            gallery.label(*created[-1], {"team": str(VALUES[i % 7])})
    for family in ("f0", "f1"):
        gallery.move_alias(family, "champion", 3, None)
        gallery.move_alias(family, "champion", 4, 3)
    versions = [gallery.get(*name) for name in created]
    named = [gallery.get(family, "champion") for family in ("f0", "f1")]
    return [(v, searchable_attributes(v, ["champion"] if v in named else ())) for v in versions]


def look(known: Known, search: Search) -> tuple[ModelVersion, ...]:
    """The result of a search by a look at every version."""
    rows = [
        ((isinstance(value, str), value, place), version, facts)
        for place, (version, facts) in enumerate(known)
        for name, value in facts
        if name == search.sort
    ]
    rows.sort(key=operator.itemgetter(0), reverse=search.descending)
    names = [(version.family, version.version) for _, version, _ in rows]
    rest = rows[names.index(search.after) + 1 :] if search.after else rows
    matches = [v for _, v, facts in rest if all(holds(c, facts) for c in search.conditions)]
    return tuple(matches[: search.limit])


def holds(condition: Condition, facts: set[SearchAttribute]) -> bool:
    """Whether the facts about a version satisfy a condition."""
    values = [value for name, value in facts if name == condition.name]
    value, signs = normalize_value(condition.value), {"<": "lt", "<=": "le", ">": "gt", ">=": "ge"}
    if condition.sign in signs:
        compare = getattr(operator, signs[condition.sign])
        return any(
            isinstance(v, str) == isinstance(value, str) and compare(v, value) for v in values
        )
    if condition.sign == "~":
        return any(isinstance(v, str) and str(condition.value).lower() in v for v in values)
    return bool(values) and (value in values) == (condition.sign == "=")


@pytest.fixture(
    scope="module", params=["sqlite", pytest.param("postgres", marks=pytest.mark.thorough)]
)
def both(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Known, SqlGallery]]:
    """A filled registry, and all that is known about its versions."""
    clock = ManualClock(1_000)
    place: Path | Database = tmp_path_factory.mktemp("gallery") / "gallery.db"
    if request.param == "postgres":
        place = PostgresSchema(request.getfixturevalue("postgres").url, "gallery_search")
    with SqlGallery(place, clock) as gallery:
        yield fill(gallery, clock), gallery


@pytest.mark.parametrize("few", [0, 5, 1_000])
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(search=SEARCHES)
def test_the_index_agrees_with_a_full_look(
    both: tuple[Known, SqlGallery],
    monkeypatch: pytest.MonkeyPatch,
    few: int,
    search: Search,
) -> None:
    """Whichever way it takes, it finds the same versions in the same order, page by page."""
    known, gallery = both
    monkeypatch.setattr(index, "_MAX_SORTED_MATCHES", few)
    found = look(known, search)
    assert gallery.search(search) == found
    if found:
        following = replace(search, after=(found[-1].family, found[-1].version))
        assert gallery.search(following) == look(known, following)
