"""Serves a fine-tuned model's prompt with the features that its version was trained on."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from typing import Any

from tondo.app.catalog.kept_views import trained_plan
from tondo.app.catalog.store import Catalog
from tondo.app.catalog.view_versions import adapter_versions
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.errors import NotFound
from tondo.training.artifacts import ArtifactStore
from tondo.training.gallery import Gallery


def pinned_service(plan: ServicePlan) -> str:
    """Returns the name under which replicas serve a service as a version was trained on it."""
    return f"{plan.name}@{plan.fingerprint}"


def pinned_prompt(prompt: dict[str, Any], plan: ServicePlan) -> dict[str, Any]:
    """Returns a version's prompt, reading ``pinned_service`` instead of the applied one."""
    if not prompt.get("features"):
        return prompt
    return prompt | {"features": prompt["features"] | {"service": pinned_service(plan)}}


class AdapterServices:
    """Lists the plans that replicas must serve for all adapters."""

    def __init__(self, catalog: Catalog, gallery: Gallery, artifacts: ArtifactStore) -> None:
        self._catalog, self._gallery, self._artifacts = catalog, gallery, artifacts
        self._plan = lru_cache(1_024)(self._read_plan)

    def __call__(self) -> list[dict[str, Any]]:
        """Returns the serialized plans, sorted by name."""
        plans = {data["name"]: data for _, (_, data) in self._plans()}
        return [plans[name] for name in sorted(plans)]

    def by_project(self) -> list[tuple[str, ServicePlan]]:
        """Returns the plans under their original names, each with its adapter's project."""
        return [(project, plan) for project, (plan, _) in self._plans()]

    def _plans(self) -> Iterator[tuple[str, tuple[ServicePlan, dict[str, Any]]]]:
        for adapter in self._catalog.list("Adapter"):
            for version in adapter_versions(adapter, self._gallery):
                with suppress(NotFound, FileNotFoundError):  # the adapter's status reports this
                    yield adapter.resource.project, self._plan(version.digest)

    def _read_plan(self, digest: str) -> tuple[ServicePlan, dict[str, Any]]:
        plan = trained_plan(self._artifacts.path(digest))
        return plan, dict(to_data(replace(plan, name=pinned_service(plan))))
