"""Views of two entities, for joins without a spine."""

from __future__ import annotations

from tondo.features import Entity, FeatureService, FeatureView, Library, Source, count, resolve
from tondo.features.definitions.plan import ServicePlan

PAIR = Entity("pair", key=("a", "b"), type=(str, int))
SCHEMA = {"a": str, "b": int, "at": "time"}
LEFT, RIGHT = (Source(n, table=f"lake.{n}", event_time="at", schema=SCHEMA) for n in ("l", "r"))
VIEWS = [FeatureView(f"v{s.name}", entity=PAIR, source=s, features={"n": count()})
         for s in (LEFT, RIGHT)]  # fmt: skip


def plan(*members: object) -> ServicePlan:
    """A service of these views."""
    return resolve(Library.from_definitions([FeatureService("s", list(members))]), "s")
