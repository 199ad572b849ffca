"""The availability of a tier 1 project that does not state one, which depends on its history."""

from __future__ import annotations

from dataclasses import replace

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import ProjectSpec, Slo


def with_default_slo(desired: Resource, applied: Resource | None) -> Resource:
    """The resource as it is to be stored, given the ``applied`` one of its name.

    Tier 1 used to have the default of the other tiers. Applying such a project again must not
    raise its promise, which could spend its error budget and stop its rollouts.
    """
    if desired.kind != "Project" or "availability" in desired.spec.get("slo", {}):
        return desired
    spec = ProjectSpec.model_validate(desired.spec).model_dump(mode="json")
    if applied is not None:
        before = ProjectSpec.model_validate(applied.spec)
        if before.tier == spec["tier"] and before.slo.availability == Slo().availability:
            spec["slo"]["availability"] = before.slo.availability
    return replace(desired, spec=spec)
