"""Reads the feature plans of a model package and its parts, without loading the model."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.views import FeatureView
from tondo.features.online.view_ids import online_views
from tondo.training.package.manifest import Manifest, parse_manifest
from tondo.training.package.package import MANIFEST_FILE, read_json


def package_plans(package: Path) -> list[ServicePlan]:
    """Returns the plan of a package, followed by those of its parts."""
    files = [package / MANIFEST_FILE, *sorted(package.glob(f"*/{MANIFEST_FILE}"))]
    # A model with its own code may have a data file of the same name.
    root = parse_manifest(read_json(files[0]))
    parts = () if root.framework == "python" else files[1:]
    if root.candidates:  # of its towers' service, only the features in this plan are read
        return [root.full_plan]
    return [root.plan, *(parse_manifest(read_json(file)).plan for file in parts)]


def stored_views(plans: Iterable[ServicePlan]) -> dict[str, FeatureView]:
    """Returns the views that the plans read from the online store, by id."""
    return {name: view for plan in plans for name, view in online_views(plan).items()}


def served_views(manifest: Manifest) -> dict[str, FeatureView]:
    """Like ``stored_views`` for one model, with any index as a part of its catalog's view."""
    views, plan = online_views(manifest.full_plan), manifest.indexed_candidates
    return views | ({plan.index_id: plan.catalog_view} if plan else {})
