"""Definitions and deployments for serving policies."""

from __future__ import annotations

from typing import Any

from tondo.app.catalog.resources import Resource, make, resource_from_definition
from tondo.features import Entity, FeatureService, FeatureView, RequestView, Source, col, count

CARD = Entity("card", key="card")
PAYMENTS = Source("payments", table="lake.payments", event_time="at",
                  schema={"card": str, "at": "time"})  # fmt: skip
SPENDING = FeatureView("spending", entity=CARD, source=PAYMENTS, features={"n": count()})
ASKED = RequestView("asked", request={"amount": float}, features={"twice": col("amount") * 2.0})
DEFINITIONS = [CARD, PAYMENTS, SPENDING, ASKED, FeatureService("whole", [SPENDING, ASKED]),
               FeatureService("asked_only", [ASKED])]  # fmt: skip


def resources(**fallbacks: Any) -> list[Resource]:
    """Deployments ``fraud`` (cards and amounts) and ``simple`` (amounts) with these fallbacks."""
    found = [resource_from_definition(definition) for definition in DEFINITIONS]
    found.append(make("Project", "shop", {"tier": 1}))
    for name, service in (("fraud", "whole"), ("simple", "asked_only")):
        found.append(make("ModelFamily", f"shop.{name}", {"service": service}))
        spec = {"family": f"shop.{name}", "model": name, "fallback": fallbacks.get(name, {})}
        found.append(make("Deployment", f"the-{name}", spec, project="shop"))
    return found
