"""Draft runs, which train on definitions that come with the request instead of the applied ones."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import orjson

from tondo.app.access.roles import Identity
from tondo.app.catalog.definitions import (
    extract_definitions,
    extract_views,
    refresh_nested_definitions,
)
from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.namespaces import full_name
from tondo.app.catalog.resources import DEFINITIONS, Resource, StoredResource, read_document
from tondo.app.errors import BadInput, Conflict, DamagedData
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.installation.standing_erasures import follow_drafts
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.projects.apply import authorize_change, open_change, validate_against_tables
from tondo.features.definitions.fingerprint import input_options
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.values.naming import short_name

_DRAFTS_FILE = "drafts.json"


def draft_family(drafts: Sequence[Resource]) -> Resource:
    """Returns the model family among a request's definitions. Raises BadInput."""
    others = [each for each in drafts if each.kind not in DEFINITIONS]
    if [each.kind for each in others] != ["ModelFamily"] or len({r.project for r in drafts}) > 1:
        raise BadInput(
            "the definitions of a run must be features and one model family, all of one project",
            "Remove the other resources.",
        )
    return others[0]


def check_drafts(platform: Platform, drafts: Sequence[Resource]) -> ServicePlan:
    """Returns the model's plan. Raises Conflict if a source is empty or has been changed."""
    applied = {source.name: source for source in platform.library().sources()}
    for source in (each for each in extract_definitions(drafts) if isinstance(each, Source)):
        is_new = source.name not in applied
        # Labels, derived tables and erasures all go by the applied source.
        if not is_new and input_options(source) != input_options(applied[source.name]):
            problem, call = "differs from the applied one", "apply({0})"
        elif is_new and source.is_hybrid:
            problem, call = "has a stream, but is not applied", "apply({0})"
        elif is_new and source.at is None and source.table not in platform.tables():
            problem, call = "has no rows", "derive({0})" if source.derived else "ingest({0}, rows)"
        else:
            continue
        hint = f"Run: store.{call.format(short_name(source.name))}"
        raise Conflict(f"Source/{source.name} {problem}", hint)
    validate_against_tables(platform, drafts)
    follow_drafts(platform, extract_definitions(drafts), draft_family(drafts).project)
    return resolve(draft_library(platform, drafts), draft_family(drafts).spec["service"])


def create_missing_resources(
    platform: Platform, caller: Identity, drafts: Sequence[Resource]
) -> None:
    """Creates a new family, which gives its versions an owner, and new entities, for erasures."""
    family = draft_family(drafts)
    with platform.catalog() as catalog:
        if catalog.find("FeatureService", service := family.spec["service"]) is None:
            service = full_name(family.project, service)  # which no other project can claim
        omitted = ("label_sources", "definition", "code")  # only an apply sets them
        spec = {name: value for name, value in family.spec.items() if name not in omitted}
        needed = [replace(family, spec=spec | {"service": service})]
        needed += [each for each in drafts if each.kind == "Entity"]
        missing = [each for each in needed if catalog.find(each.kind, each.name) is None]
    if missing:
        with open_change(replace(platform, identity=caller), missing, [], "tondo train") as change:
            authorize_change(platform, caller, change)
            change.apply(reason=f"needed by a draft of {family.name}")


def draft_library(platform: MetadataAndLake, drafts: Sequence[Resource]) -> Library:
    """Returns the definitions as they would be if the drafts were applied.

    Other services are not checked, because a draft may drop a feature that they read.
    """
    library = Library()
    with platform.catalog() as catalog:
        applied = catalog.resources(*DEFINITIONS)
        library.remember(*extract_views([*catalog.replaced("FeatureView"), *applied]))
    resources = {r.address: r for r in (*applied, *refresh_nested_definitions(drafts, applied))}
    library.add(*extract_definitions(resources.values()))
    return platform.with_table_schemas(library)


def check_promotable(
    platform: MetadataAndLake, service: str, fingerprints: Collection[str]
) -> None:
    """Raises Conflict unless a draft's service and views are applied, so that it can be served."""
    library = platform.library()
    applied = {view.fingerprint for view in (*library.views(), *library.earlier_views())}
    if not applied.issuperset(fingerprints) or all(s.name != service for s in library.services()):
        raise Conflict(
            "a draft cannot be promoted before its features are applied",
            "Apply the model's project, or the model itself: store.apply(model)",
        )


def save_drafts(folder: Path, drafts: Sequence[Resource]) -> None:
    """Saves the drafts, with their stored names, in their run's folder."""
    documents = [to_resource_document(StoredResource(each, 0, 0, 0, 0)) for each in drafts]
    write_json_atomically(folder / _DRAFTS_FILE, documents)


def load_drafts(folder: Path) -> list[Resource]:
    """Reads the drafts from a run's folder. Raises DamagedData."""
    path = folder / _DRAFTS_FILE
    try:
        return [read_document(each, str(path)) for each in orjson.loads(path.read_bytes())]
    except orjson.JSONDecodeError as error:
        raise DamagedData(f"{path} is damaged: {error}", f"Remove {folder}.") from None


def all_drafts(home: Home) -> Iterator[Resource]:
    """Yields the distinct drafts of all runs."""
    seen: set[tuple[str, str, str]] = set()
    for path in sorted(home.training.glob(f"*/{_DRAFTS_FILE}")):
        for draft in load_drafts(path.parent):
            if (key := (draft.address, draft.project, repr(draft.spec))) not in seen:
                seen.add(key)
                yield draft
