"""The base of the client: it calls operations, and takes definitions and models as objects."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from types import FunctionType
from typing import TYPE_CHECKING, Any

from tondo.app.client.arguments import is_definition, join_names, object_name, project_paths
from tondo.app.client.conversions import build_request
from tondo.app.client.declarations import declaration, parameters_of
from tondo.app.client.display import Listing, as_result
from tondo.app.client.methods import DeclaredMethods
from tondo.app.client.transport import Transport
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.terminal.progress import progress
from tondo.features.findings import Finding
from tondo.features.findings.reporting import FindingError
from tondo.features.system.boundary import boundary

if TYPE_CHECKING:
    from tondo.app.catalog.resources import Resource
    from tondo.app.client.feature_arguments import FeatureSelection
    from tondo.features.definitions.sources import Source
    from tondo.features.definitions.views import Definition
    from tondo.training.canvas import CanvasModel


@dataclass(frozen=True, slots=True)
class LoadedObjects:
    """Objects and all that they contain, as resources of a project."""

    project: str
    resources: list[Resource]
    warnings: list[Finding]


class Client(DeclaredMethods):
    """Calls operations through a transport. Public methods of subclasses raise TondoError."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name, method in list(vars(cls).items()):
            is_guarded = name.startswith("_") or hasattr(method, "__signature__")
            if isinstance(method, FunctionType) and not is_guarded:
                setattr(cls, name, boundary(method))

    def _call(self, method: str, arguments: Mapping[str, Any]) -> Any:
        """Runs a declared method's operation. A private method returns the result as it is."""
        operation = declaration(method)
        parts, route = build_request(self, operation.parameters, arguments), operation.route
        if route.body:
            parts.arguments.setdefault(route.body, parts.fields)
        if operation.is_long_running:
            names = [str(v) for name, v in parts.arguments.items() if f"{{{name}}}" in route.path]
            title = " ".join([*operation.name.split("_"), *names[:1]])
            with progress(title, is_timed=operation.name == "derive") as advance:
                result = self._transport.run_long(operation, parts.arguments, parts.files, advance)
        else:
            result = self._transport.run(operation, parts.arguments)
        if method.startswith("_") or operation.returns.startswith("list"):
            return result
        if operation.returns.startswith("Listing"):
            return Listing(result)
        if operation.key:
            with suppress(FindingError):  # the change is made, and its secret would be lost
                as_result(result)
            return result[operation.key]
        result = as_result(result)
        return None if operation.returns == "None" else result

    def _fields(self, request: str, options: Mapping[str, Any]) -> dict[str, Any]:
        """Converts options to the JSON of a request that is part of a call."""
        parameters = [each for each in parameters_of(request) if each.name in options]
        return build_request(self, parameters, options).fields

    def _load(self, paths: Sequence[str | Path]) -> tuple[list[Resource], list[str], list[Finding]]:
        """Returns the resources at ``paths``, the fully loaded projects, and any warnings."""
        from tondo.app.projects.apply import load_paths

        return load_paths(project_paths(paths), self._transport.applied_views())

    def _load_objects(self, objects: Sequence[Definition | CanvasModel]) -> LoadedObjects:
        from tondo.app.projects.apply import load_objects

        resources, warnings = load_objects(objects)
        project = self._transport.current_project() or self._default_project(resources)
        return LoadedObjects(project, [replace(r, project=project) for r in resources], warnings)

    def _default_project(self, resources: Sequence[Resource]) -> str:
        """Returns the project that has these very sources, or else the working directory's name."""
        sources = {each.fingerprint for each in resources if each.kind == "Source"}
        services = {each.spec["service"] for each in resources if each.kind == "ModelFamily"}
        services -= {each.name for each in resources if each.kind == "FeatureService"}
        owners = {
            each["metadata"]["project"]
            for each in self._definitions()
            if each["metadata"]["fingerprint"] in sources
            or (each["kind"] == "FeatureService" and each["metadata"]["name"] in services)
        }
        if len(owners) == 1:
            return owners.pop()
        return re.sub(r"[^A-Za-z0-9_.-]+", "_", Path.cwd().name).strip("_.-") or "default"

    def _applied_name(self, value: str | Definition | CanvasModel, *, create: bool = False) -> str:
        """Returns a name as it is, or the name of a definition that equals the applied one.

        With ``create``, a new definition is applied first. Raises NotFound or Conflict.
        """
        if not is_definition(value):
            return object_name(value)
        from tondo.app.catalog.changes import CREATE, MEANING

        loaded = self._load_objects([value])
        body = {
            "resources": self._transport.encode_resources(loaded.resources),
            "updateDependents": True,
        }
        plan = self._plan(body)
        hint = f"Apply it first: store.apply({value.name})"
        for change in (each for each in plan["changes"] if each["action"] == MEANING):
            if create and not getattr(value, "derived", None):
                hint += '. To give the loaded rows its new columns, ingest all with replace="all".'
            raise Conflict(f"{change['kind']}/{change['name']} differs from the applied one", hint)
        if any(change["action"] == CREATE for change in plan["changes"]):
            if not create:
                raise NotFound(f"{type(value).__name__}/{value.name} is not applied", hint)
            body["plannedAt"] = plan["position"]
            as_result(self._apply(body))
        return f"{loaded.project}/{value.name}" if loaded.project else value.name

    def _applied_features(self, features: FeatureSelection) -> str:
        """Returns a service's name or references, for features that must have been applied."""
        is_single = isinstance(features, str) or not isinstance(features, Iterable)
        names: list[Any] = []
        for each in [features] if is_single else features:  # type: ignore[union-attr]
            if type(each).__name__ == "ViewRole":
                raise BadInput(
                    "a role can be read here only through an applied service",
                    "Put it into FeatureService(name, views), apply that, and pass the service.",
                )
            is_view = is_definition(each) and hasattr(type(each), "features")
            name = self._applied_name(each)  # type: ignore[arg-type]
            names.append(f"{name}:*" if is_view else name)
        return join_names(names)

    def _table_name(self, table: str | Source) -> str:
        """Returns a name as it is, or the lake table of a source that equals the applied one."""
        if isinstance(table, str) or not hasattr(table, "table"):
            return table  # type: ignore[return-value]
        project, slash, _ = self._applied_name(table).rpartition("/")
        return f"{project}{slash}{table.table}" if table.has_lake_table else table.table
