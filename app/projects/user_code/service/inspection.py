"""Reads stored code for ``tondo features describe``, and verifies it for ``tondo doctor``."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.resources import Resource
from tondo.app.errors import DamagedData, Usage
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.permissions import require_role
from tondo.app.projects.user_code.results import StoredCode
from tondo.app.projects.user_code.service.access import KINDS_WITH_CODE
from tondo.app.projects.user_code.service.references import (
    QUERY,
    CodeReference,
    find_code,
    resource_code,
)
from tondo.features.user_code.locations import missing_bundle_error

if TYPE_CHECKING:
    from tondo.features.user_code.store import CodeStore


@dataclass(frozen=True, slots=True)
class BundleProblem:
    """A missing or damaged bundle. ``is_current`` is true if an applied definition uses it."""

    message: str
    hint: str
    is_current: bool


def describe_code(
    platform: MetadataStores, caller: Identity, description: Mapping[str, Any]
) -> list[StoredCode]:
    """Returns the code of a described view, feature or source. Raises Usage for anything else."""
    kinds = ("FeatureView", "RequestView") if "view" in description else ("Source",)
    name = description.get("view") or description.get("source")
    with platform.catalog() as catalog:
        resource = next((each for each in catalog.resources(*kinds) if each.name == name), None)
    if resource is None:
        raise Usage("only views, features and sources have code", "Describe one of those.")
    require_role(caller, Role.VIEWER, resource.project)
    if "feature" in description:
        features = dict(resource.spec["definition"]["features"])
        references = find_code(features.get(description["feature"]))
    else:
        references = resource_code(resource)
    return [_stored_code(platform, resource, reference) for reference in references]


def _stored_code(
    platform: MetadataStores, resource: Resource, reference: CodeReference
) -> StoredCode:
    digest, node = reference.digest, reference.node
    if reference.kind == QUERY:
        query = {"query.sql": node["sql"]}
        return StoredCode(
            name=resource.name, digest=digest, requirements=[], files={}, source=query
        )
    if (listing := platform.code_store().listing(digest)) is None:
        raise missing_bundle_error(digest)
    return {
        "name": node["name"],
        "digest": digest,
        "requirements": list(listing.manifest["requirements"]),
        "files": {name: listing.sizes[checksum] for name, checksum in listing.files.items()},
        "source": dict(listing.code),
    }


def verify_bundles(platform: MetadataStores) -> tuple[int, list[BundleProblem]]:
    """Reads every stored or applied bundle, and returns their number and their problems."""
    with platform.catalog() as catalog:
        current_labels = dict(_bundle_labels(catalog.resources(*KINDS_WITH_CODE)))
        former_resources = [each for kind in KINDS_WITH_CODE for each in catalog.replaced(kind)]
    store, verified_files, problems = platform.code_store(), set[str](), []
    labels = dict.fromkeys(store.digests(), "code of a model or training set")
    labels |= {digest: f"earlier {label}" for digest, label in _bundle_labels(former_resources)}
    labels |= current_labels
    for digest, label in labels.items():
        if problem := _find_problem(store, digest, verified_files):
            is_current = digest in current_labels
            hint = (
                "Apply the project's Python files again, or restore a backup."
                if is_current
                else "If a model still needs it, run tondo plan on that version of the project, "
                "import the model again, or restore a backup."
            )
            problems.append(BundleProblem(f"{label} ({digest[:12]}): {problem}", hint, is_current))
    return len(labels), problems


def _bundle_labels(resources: Iterable[Resource]) -> Iterator[tuple[str, str]]:
    for resource in resources:
        for reference in resource_code(resource):
            if reference.kind != QUERY:
                yield reference.digest, f"{reference.label} of {resource.address}"


def _find_problem(store: CodeStore, digest: str, verified_files: set[str]) -> str | None:
    try:
        listing = store.listing(digest)
    except DamagedData:
        return "its bundle is damaged"
    if listing is None:
        return "its bundle is missing"
    missing_files = set(store.missing_files(listing))
    for name, checksum in listing.files.items():
        if checksum in missing_files:
            return f"{name} is missing or incomplete"
        if checksum not in verified_files:
            try:
                listing.copy_file(checksum, store.open_file, lambda _: None)
            except DamagedData:
                return f"{name} is damaged; first delete {store.file_location(checksum)}"
            verified_files.add(checksum)
    return None
