"""Suggests the next command for an installation, and an example of a prediction."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from typing import Any

import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.access.hints import can_follow
from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec
from tondo.app.catalog.store import Catalog
from tondo.app.data.service.online import not_online
from tondo.app.data.service.retrieval import find_set
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.features.dtypes import DType, to_arrow
from tondo.features.library import Library
from tondo.features.plan import resolve
from tondo.training.gallery import Gallery, ModelVersion, aliases_of

_OPERATOR = Identity("", {EVERYWHERE: Role.OPERATOR})


def next_command(platform: Platform, who: Identity = _OPERATOR) -> str | None:
    """The next command on the way from data to a prediction in the caller's projects.

    None if there is none to suggest, or if the caller may not run it.
    """
    with platform.catalog() as catalog, platform.gallery() as gallery:
        command, project = next(_commands(platform, catalog, gallery, who), ("", ""))
    return command if command and can_follow(who, command, project) else None


def _commands(
    platform: Platform, catalog: Catalog, gallery: Gallery, who: Identity
) -> Iterator[tuple[str, str]]:
    """What is left to do, in order, and in which project; only the first is sure to work now."""

    def visible(kind: str) -> list[Resource]:
        resources = (stored.resource for stored in catalog.list(kind))
        return [each for each in resources if who.may(Role.VIEWER, each.project)]

    families = {each.name: each.project for each in visible("ModelFamily")}
    projects = (stored.resource.name for stored in catalog.list("Project"))
    if not (families or any(who.may(Role.VIEWER, project) for project in projects)):
        yield "tondo apply PROJECT", ""
    library = platform.library()
    tables = platform.lake().tables() if platform.has_lake else ()
    sources = {each.name: each.project for each in visible("Source")}
    for source in library.sources():
        is_empty = source.table not in tables and source.stream is None and source.at is None
        if is_empty and source.name in sources:
            yield f"tondo features ingest {source.name} FILE", sources[source.name]
    if platform.cluster() is None:
        yield "tondo up", ""
    for family, project in families.items():
        versions = gallery.list(family)
        if not versions:
            promote = " --promote" if who.may(Role.OWNER, project) else ""
            yield f"tondo train {family}{promote}", project
        elif CHAMPION not in aliases_of(gallery.history(family)):
            yield f"tondo models promote {versions[-1].name}", project
    views = {each.name: each.project for each in visible("FeatureView")}
    for family in families:
        for view in views_to_materialize(platform, library, gallery.get(family, CHAMPION).service):
            # A view that another project shares can only be materialized there.
            yield f"tondo features materialize {view}", views.get(view, EVERYWHERE)
    for deployment in visible("Deployment"):
        spec = DeploymentSpec.model_validate(deployment.spec)
        version = gallery.get(spec.family, spec.reference)
        request = example_of(platform, version, spec.part)
        yield predict_command(spec.served_as, request), deployment.project


def views_to_materialize(platform: Platform, library: Library, service: str) -> list[str]:
    """The views of a service that are not in the online store."""
    return not_online(platform, resolve(library, service))


def predict_command(model: str, request: Mapping[str, Any]) -> str:
    """The command that sends a request to a model."""
    body = orjson.dumps(request).decode()
    return f"tondo predict {shlex.quote(model)} --json {shlex.quote(body)}"


def example_of(platform: Platform, version: ModelVersion, part: str) -> dict[str, Any]:
    """A request with the keys and fields of the first training row, as JSON has them.

    They are null if that cannot be read.
    """
    parts = {"entities": version.inputs["entities"], "request": version.inputs["request"]}
    if part:
        from tondo.training.package import load_package

        digest = version.package(part)
        plan = load_package(platform.artifacts().path(digest), digest).plan
        parts = {"entities": plan.key_columns, "request": plan.request_columns}
    types = {**parts["request"], **parts["entities"]}
    try:
        spine = find_set(platform, version.lineage.training_set).spine
        first = next(pq.ParquetFile(spine).iter_batches(1))
        row = {name: _value(first.column(name), dtype) for name, dtype in types.items()}
    except (NotFound, OSError, StopIteration, LookupError):
        row = {}
    request = {
        "entities": {name: row.get(name) for name in parts["entities"]},
        "request": {n: row.get(n) for n in parts["request"] if n not in parts["entities"]},
    }
    plain: dict[str, Any] = orjson.loads(orjson.dumps(request, option=orjson.OPT_NON_STR_KEYS))
    return plain


def _value(column: pa.Array, dtype: DType) -> Any:
    """The first value in the type that requests need, which a table may store as another."""
    try:
        return column.cast(to_arrow(dtype))[0].as_py(maps_as_pydicts="lossy")
    except pa.ArrowException:
        return None
