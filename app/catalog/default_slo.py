"""Fills in the default availability SLO. Existing tier 1 projects retain the old default."""

from __future__ import annotations

from dataclasses import replace

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import ProjectSpec, Slo


def with_default_slo(desired: Resource, applied: Resource | None) -> Resource:
    """Returns ``desired`` with its default SLO filled in. ``applied`` is the stored resource.

    Tier 1 used to have the same default as the other tiers. Reapplying such a project must not
    raise its SLO, which could exhaust its error budget and block its rollouts.
    """
    if desired.kind != "Project" or "availability" in desired.spec.get("slo", {}):
        return desired
    spec = ProjectSpec.model_validate(desired.spec).model_dump(mode="json")
    if applied is not None:
        previous_spec = ProjectSpec.model_validate(applied.spec)
        if (
            previous_spec.tier == spec["tier"]
            and previous_spec.slo.availability == Slo().availability
        ):
            spec["slo"]["availability"] = previous_spec.slo.availability
    return replace(desired, spec=spec)
