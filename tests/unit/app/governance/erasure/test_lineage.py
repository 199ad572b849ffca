"""Whose keys a column holds, according to the definitions."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import pytest

from tests.support.app.erasure_teams import SCHEMA, resources, source, view
from tondo.app.catalog.inventory import Inventory
from tondo.app.catalog.key_lineage import KeyLineage
from tondo.app.catalog.resources import Resource, StoredResource, make
from tondo.features import Entity, FeatureService, RequestView, ref

CARD, RIVAL = Entity("card", key="card"), Entity("rival", key="card")
PAIR = Entity("pair", key=("card", "shop"), type=(str, int))
TAPS, OTHER = source("taps"), source("other", {**SCHEMA, "payee": str})
TAPPING = view("tapping", CARD, TAPS)
AS_PAYEE = TAPPING.as_("payee", key={"card": "payee"})
READER = FeatureService("reader", ["tapping:*"])


def lineage_of(current: Sequence[Resource], former: Sequence[Resource] = ()) -> KeyLineage:
    """The lineage of ann's card, among more resources."""
    stored = [
        StoredResource(r, 1, 1, 0, 0) for r in (*resources("ann", CARD, TAPS, TAPPING), *current)
    ]
    return KeyLineage(Inventory(stored, former), CARD, {})


def answer(lineage: KeyLineage, table: str, column: str = "card") -> str:
    """What happens to a column."""
    verdict = lineage.table(table)
    if (column,) in verdict.erased:
        return "erased"
    return "undecided" if (column,) in verdict.undecided else "kept"


def ann(*things: Any) -> list[Resource]:
    """Resources of ann."""
    return resources("ann", *things)


def bob(*things: Any) -> list[Resource]:
    """Resources of bob."""
    return resources("bob", *things)


BY_RIVAL, ALIAS = view("v", RIVAL, OTHER), view("alias", RIVAL, TAPS)
INDIRECT = RequestView("indirect", {}, {"n": ref("tapping:n")})
CASES = {
    "unread in the project": (ann(OTHER), [], "erased"),
    "unread in another project": (bob(OTHER), [], "kept"),
    "unread where the entity is used": (bob(OTHER, READER), [], "erased"),
    "used through a request view": (
        bob(OTHER, INDIRECT, FeatureService("s", ["indirect:n"])),
        [],
        "erased",
    ),
    "used through a model": (
        [*ann(READER), *bob(OTHER, make("ModelFamily", "m", {"service": "reader"}))],
        [],
        "erased",
    ),
    "used only under another name": (bob(OTHER, FeatureService("s", [AS_PAYEE])), [], "kept"),
    "unread where it once was used": (bob(OTHER), bob(READER), "undecided"),
    "unread beside another entity": (ann(OTHER, RIVAL), [], "undecided"),
    "unread beside one of another type": (ann(OTHER, Entity("n", "card", int)), [], "erased"),
    "unread beside bob's entity": (bob(OTHER, RIVAL, READER), [], "undecided"),
    "read by another entity": (ann(OTHER, RIVAL, BY_RIVAL), [], "kept"),
    "read by bob's entity": (bob(OTHER, RIVAL, BY_RIVAL, READER), [], "kept"),
    "read by a possible alias": (ann(OTHER, RIVAL, BY_RIVAL, ALIAS), [], "undecided"),
    "read by the entity's former name": (ann(OTHER), ann(RIVAL, BY_RIVAL, ALIAS), "erased"),
    "read by a deleted entity": (ann(OTHER), ann(RIVAL, BY_RIVAL), "undecided"),
    "reassigned": (ann(OTHER, RIVAL, BY_RIVAL), ann(view("v", CARD, OTHER)), "undecided"),
    "part of a larger key": (ann(OTHER, PAIR, view("v", PAIR, OTHER)), [], "erased"),
    "part of bob's larger key": (bob(OTHER, PAIR, view("v", PAIR, OTHER)), [], "kept"),
    "joined": (bob(source("other", joins=[TAPPING])), [], "erased"),
    "deleted": ([], ann(OTHER), "erased"),
    "of a deleted entity of that name": ([], bob(CARD, OTHER, view("v", CARD, OTHER)), "kept"),
}


@pytest.mark.parametrize(("current", "former", "expected"), CASES.values(), ids=CASES)
def test_a_column_with_the_name_of_the_key(
    current: list[Resource], former: list[Resource], expected: str
) -> None:
    """Dead letters share the fate of their table."""
    lineage = lineage_of(current, former)
    assert answer(lineage, "lake.other") == answer(lineage, "lake.other_dead_letters") == expected


def test_the_column_of_a_role_counts_only_in_the_project_that_has_the_role() -> None:
    """Other projects may mean anything by it."""
    service = FeatureService("s", [AS_PAYEE])
    assert answer(lineage_of(ann(OTHER, service)), "lake.other", "payee") == "erased"
    assert answer(lineage_of([*ann(service), *bob(OTHER)]), "lake.other", "payee") == "kept"


def test_a_composite_key_spares_the_tables_of_a_rival_of_its_part() -> None:
    """Pairs are made of cards, because both are looked up in one table."""
    current = ann(CARD, TAPS, TAPPING, PAIR, view("pairs", PAIR, TAPS), OTHER, RIVAL, BY_RIVAL)
    current += ann(source("third"), view("third", CARD, source("third")))
    lineage = KeyLineage(Inventory([StoredResource(r, 1, 1, 0, 0) for r in current], []), PAIR, {})
    verdicts = [lineage.table(f"lake.{name}") for name in ("taps", "third", "other")]
    assert [(len(v.erased), len(v.foreign)) for v in verdicts] == [(1, 0), (1, 0), (0, 1)]


def test_a_project_that_reads_the_rows_for_another_entity_is_affected() -> None:
    """Its features count the erased events."""
    shop = Entity("shop", key="shop", type=int)
    assert lineage_of(bob(shop, view("v", shop, TAPS))).projects() == {"ann", "bob"}
    assert lineage_of(bob(shop, OTHER, view("v", shop, OTHER))).projects() == {"ann"}


@pytest.mark.parametrize("seed", range(60))
def test_generated_projects_never_get_a_wrong_answer(seed: int) -> None:
    """The generator knows whose keys each table has; only unread tables may be undecided."""
    pick, current, former = random.Random(seed), list[Resource](), list[Resource]()
    truth, users = dict[str, tuple[Entity, bool]](), {"ann"}
    for project in ("ann", "bob", "carl"):
        entities = [Entity(f"{project}{n}", key="card") for n in range(pick.randrange(3))]
        current += resources(project, *entities)
        if project == "ann" or pick.random() < 0.5:
            current += resources(project, FeatureService(f"{project}_s", ["tapping:*"]))
            entities.append(CARD)
            users.add(project)
        for number in range(4 if entities else 0):
            entity, is_read = pick.choice(entities), pick.random() < 0.6
            events = source(f"{project}_t{number}")
            things = [events, *([view(f"{project}_v{number}", entity, events)] * is_read)]
            pick.choice([current, current, former]).extend(resources(project, *things))
            truth[events.table] = entity, is_read
    lineage = lineage_of(current, former)
    for table, (entity, is_read) in truth.items():
        right = {"erased" if entity is CARD else "kept", *(() if is_read else ("undecided",))}
        assert answer(lineage, table) in right, table
    assert lineage.projects() == users
