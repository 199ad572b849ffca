"""Declares operations: typed functions with a required role and an API route.

An operation receives the platform and the caller, followed by its own arguments. The control API
creates a route for each operation. ``Store`` calls it directly, or through that route.
An operation that returns data also declares that, with ``returns_data`` (see reading.py).
"""

from __future__ import annotations

import inspect
import pkgutil
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from dataclasses import dataclass, replace
from enum import Enum
from functools import cached_property
from importlib import import_module
from typing import Any, NewType, cast

from pydantic import BaseModel, Field, ValidationError

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role, caller
from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.names import STORED
from tondo.app.errors import BadInput, Hidden, NotFound, TondoError
from tondo.app.installation import entry_point
from tondo.app.installation.audit_log.entries import ACCESS_KIND, REFUSED, failure_outcome
from tondo.app.installation.audit_log.record import audit_attempt, record_failure
from tondo.app.installation.compose import Platform
from tondo.app.installation.handover_marker import refuse_during_handover
from tondo.app.operations.audit_entries import audit_subject, call_outcome, summarize_request
from tondo.app.operations.change_permissions import required_role_for_kind
from tondo.app.operations.data_access import DATA_PARAMETERS, DataAccess
from tondo.app.operations.permissions import (
    missing_role_error,
    require_role,
    require_visible,
    scope_to_caller,
)
from tondo.app.operations.project_lookup import (
    PROJECT_LOOKUPS,
    find_project_spec,
    resolve_path_names,
)
from tondo.app.operations.route import Route
from tondo.app.operations.starting_runs import check_run_recorded
from tondo.features.findings.reporting import FindingRules, finding_rules
from tondo.features.findings.severities import with_project_severities
from tondo.features.system.progress import ProgressCallback
from tondo.serving.web.problem import error_status

current_interface: ContextVar[str] = ContextVar("tondo_interface", default="")
"""The current call's protocol (such as MCP) for the audit log. Empty for HTTP and Python."""
_API_PREFIX = "/api/v1"
NewFile = NewType("NewFile", str)
"""The path of an operation's output file. HTTP clients can download it afterward."""
Page = NewType("Page", str)
"""An HTML page returned by an operation."""
_FILE_SCHEMA: dict[str, Any] = {"format": "file"}


def file_field(default: Any = ..., **options: Any) -> Any:
    """Declares a request field for a file: a local path, or an upload id over HTTP."""
    return Field(default, json_schema_extra=_FILE_SCHEMA, **options)


def file_fields(body_model: type[BaseModel]) -> Iterator[str]:
    """Yields the names of a request model's file fields."""
    fields = body_model.model_fields.items()
    return (name for name, field in fields if field.json_schema_extra == _FILE_SCHEMA)


def local_identity(project: str = "") -> Identity:
    """Returns a local user's identity, with the operator role and ``project`` as the default."""
    return Identity("", {ALL_PROJECTS: Role.OPERATOR}, project)


class Scope(Enum):
    """The projects in which a caller must have an operation's role.

    ``ALL_PROJECTS`` requires the role in all projects. ``CHOSEN`` requires it in at least one, and
    the operation must filter its results by project.
    """

    EVERYWHERE = "everywhere"
    CHOSEN = "in one; the operation itself leaves out what is of others"


@dataclass(frozen=True)
class Operation[**P, R]:
    """A function exposed at an API path, with its required role.

    ``changes`` is true for write operations. If ``noted`` is set, every call is audited under that
    resource kind. Set it for writes that would otherwise leave no audit log entry. If
    ``reads_data`` is true, the caller also needs the right to the data behind the path's resources.
    """

    function: Callable[P, R]
    method: str
    path: str
    role: Role
    scope: Scope
    changes: bool
    noted: str
    metadata_only: bool = False
    python: str = ""

    def __call__(self, *arguments: P.args, **kwargs: P.kwargs) -> R:
        if not self.changes:
            return self.function(*arguments, **kwargs)
        bound_arguments = self.signature.bind(*arguments, **kwargs).arguments
        return self._run_with_audit(
            bound_arguments["platform"], caller.get() or local_identity(), bound_arguments
        )

    @property
    def name(self) -> str:
        """The function's name."""
        return self.function.__name__

    @cached_property
    def signature(self) -> inspect.Signature:
        """The function's signature, with annotations evaluated."""
        return inspect.signature(self.function, eval_str=True)

    @property
    def is_long_running(self) -> bool:
        """Whether the API runs the operation in the background while callers poll."""
        return any(
            param.annotation == ProgressCallback for param in self.signature.parameters.values()
        )

    @property
    def reads_data(self) -> bool:
        """False for quick changes, so that a team can always roll back or clean up."""
        return not self.metadata_only and (self.is_long_running or not self.changes)

    @property
    def is_always_audited(self) -> bool:
        """Whether every call is audited, rather than only failed calls."""
        return self.changes and (bool(self.noted) or self.is_long_running)

    @property
    def writes_file(self) -> bool:
        """Whether the operation writes an output file."""
        return any(param.annotation is NewFile for param in self.signature.parameters.values())

    @cached_property
    def route(self) -> Route:
        """How clients call the operation."""
        body = next((name for name, p in self.parts.items() if is_body_model(p.annotation)), "")
        model = self.parts[body].annotation if body else None
        fields, files = (model.model_fields, file_fields(model)) if model else ({}, ())
        return Route(
            self.method,
            self.path,
            body,
            file_lists=[name for name in files if fields[name].annotation == list[str]],
            has_output_type="type" in fields,
            returns_page=self.signature.return_annotation is Page,
        )

    @property
    def parts(self) -> Mapping[str, inspect.Parameter]:
        """The caller-supplied parameters, excluding injected dependencies."""
        injected_types = (Platform, Identity, ProgressCallback, NewFile)
        parameters = self.signature.parameters.items()
        return {
            name: parameter
            for name, parameter in parameters
            if parameter.annotation not in injected_types
        }

    def call(self, platform: Platform, who: Identity, **arguments: Any) -> R:
        """Resolves the arguments and runs the operation locally. Raises BadInput."""
        return self.run(platform, who, **self.named(platform, who, **arguments))

    def named(self, platform: Platform, who: Identity, **arguments: Any) -> dict[str, Any]:
        """Resolves resource names and validates request bodies. Raises BadInput."""
        body_models = {
            name: p.annotation for name, p in self.parts.items() if is_body_model(p.annotation)
        }
        with self.audit_errors(platform, who, arguments):
            names = resolve_path_names(scope_to_caller(platform, who), self._path_params(arguments))
            validated_bodies = {
                name: validate_body(body_model, arguments[name])
                for name, body_model in body_models.items()
            }
        return {**arguments, **names, **validated_bodies}

    def run(self, platform: Platform, who: Identity, **arguments: Any) -> R:
        """Runs the operation locally with arguments that are already resolved."""
        dependencies: dict[Any, Any] = {Platform: replace(platform, project=STORED), Identity: who}
        for name, parameter in self.signature.parameters.items():
            if parameter.annotation in (Platform, Identity):
                arguments[name] = dependencies[parameter.annotation]
        return self._run_with_audit(platform, who, arguments)

    def check(self, platform: Platform, who: Identity, **arguments: Any) -> None:
        """Raises Forbidden if the caller lacks the role, and NotFound for hidden resources."""
        try:
            path_params = self._path_params(arguments)
            check_caller(platform, who, self.role, self.scope, path_params, self.reads_data)
        except TondoError as error:
            self._record_refusal(platform, arguments, error)
            raise

    @contextmanager
    def audit_errors(
        self, platform: Platform, identity: Identity, arguments: Mapping[str, Any]
    ) -> Iterator[None]:
        """Records failed changes and denied reads in the audit log."""
        try:
            with self._mask_not_found(identity):
                yield
        except BaseException as error:
            if self.changes:
                record_failure(platform, error, *self._audit_entry(platform, identity, arguments))
            else:
                self._record_refusal(platform, arguments, error)
            raise

    def _run_with_audit(
        self, platform: Platform, identity: Identity, arguments: Mapping[str, Any]
    ) -> R:
        def get_spec() -> Mapping[str, Any]:
            scoped = scope_to_caller(platform, identity)
            return find_project_spec(scoped, self._path_params(arguments), _find_body(arguments))

        def function(**arguments: Any) -> Any:
            is_automatic = entry_point.is_background
            is_at_terminal = not (identity.name or is_automatic)
            token = finding_rules.set(FindingRules(get_spec, is_at_terminal, not is_automatic))
            try:
                return cast(Callable[..., R], self.function)(**arguments)
            finally:
                finding_rules.reset(token)

        if self.changes:
            platform.require_primary()
            refuse_during_handover(platform.home)
        if not self.is_always_audited:
            with self.audit_errors(platform, identity, arguments):
                return cast(R, with_project_severities(function(**arguments), get_spec))
        audit_fields = self._audit_entry(platform, identity, arguments)
        with audit_attempt(platform, *audit_fields) as attempt, self._mask_not_found(identity):
            result = function(**arguments)
            attempt.outcome, attempt.reason = call_outcome(self.name, _find_body(arguments), result)
        return cast(R, with_project_severities(result, get_spec))

    def _mask_not_found(self, identity: Identity) -> AbstractContextManager[None]:
        """Returns a context that converts NotFound to Hidden if the path names no resource."""
        path_names_resource = any(f"{{{name}}}" in self.path for name in PROJECT_LOOKUPS)
        return nullcontext() if path_names_resource else _treat_missing_as_hidden(identity)

    def _record_refusal(
        self, platform: Platform, arguments: Mapping[str, Any], error: BaseException
    ) -> None:
        if isinstance(error, TondoError) and failure_outcome(error) == REFUSED:
            path = _API_PREFIX + self.path.format_map(
                defaultdict(str, self._path_params(arguments))
            )
            method = " via ".join(filter(None, (self.method, current_interface.get())))
            details = f"{method}: {error_status(error)[1]}"
            record_failure(platform, error, ACCESS_KIND, path, "refuse", details)

    def _audit_entry(
        self, platform: Platform, identity: Identity, arguments: Mapping[str, Any]
    ) -> tuple[str, str, str, str]:
        """Returns a call's kind, name, action and details for the audit log."""
        body, path = _find_body(arguments), self._path_params(arguments)
        kind, name = audit_subject(
            scope_to_caller(platform, identity), self.path, path, body, self.noted
        )
        interface_note = f"via {current_interface.get()}" if current_interface.get() else ""
        details = ", ".join(filter(None, (summarize_request(body), interface_note)))
        return kind, name, self.name.replace("_", " "), details

    def _path_params(self, arguments: Mapping[str, Any]) -> dict[str, str]:
        return {name: str(value) for name, value in arguments.items() if f"{{{name}}}" in self.path}


AnyOperation = Operation[..., Any]


def _find_body(arguments: Mapping[str, Any]) -> BaseModel | None:
    return next((value for value in arguments.values() if isinstance(value, BaseModel)), None)


@contextmanager
def _treat_missing_as_hidden(identity: Identity) -> Iterator[None]:
    """Converts NotFound to Hidden, unless the caller can access all projects.

    Missing and hidden resources are treated alike, so the audit log doesn't reveal which exist.
    """
    try:
        yield
    except NotFound as error:
        if isinstance(error, Hidden) or identity.may(Role.VIEWER, ALL_PROJECTS):
            raise
        raise Hidden(error.what, error.hint) from error


def is_body_model(annotation: Any) -> bool:
    """Checks whether a parameter type is a request body model."""
    return isinstance(annotation, type) and issubclass(annotation, BaseModel)


def validate_body[Body: BaseModel](model: type[Body], body: Any) -> Body:
    """Validates a request body against its model. Raises BadInput."""
    try:
        return model.model_validate(body)
    except ValidationError as error:
        detail = error.errors()[0]
        location = ".".join(map(str, detail["loc"]))
        raise BadInput(f"{location}: {detail['msg']}", "Fix this field and try again.") from None


def check_caller(
    platform: Platform,
    identity: Identity,
    role: Role,
    scope: Scope,
    path_params: Mapping[str, str],
    reads_data: bool = True,
) -> dict[str, str]:
    """Checks the caller's access to the resources in a path, and returns their stored names.

    Raises NotFound for missing or hidden resources. Raises Forbidden if the caller lacks the role
    or, with ``reads_data``, the right to the data behind the resources.
    """
    with _treat_missing_as_hidden(identity):
        names = {
            **path_params,
            **resolve_path_names(scope_to_caller(platform, identity), path_params),
        }
    if "run" in names:
        check_run_recorded(platform, identity, names["run"])
    if PROJECT_LOOKUPS.keys() & names.keys():
        with _treat_missing_as_hidden(identity):
            projects = require_visible(identity, platform, names)
        for project in projects:
            if role is Role.DEVELOPER and "kind" in names and not identity.may(role, project):
                role = required_role_for_kind(
                    parse_kind(names["kind"])
                )  # report the role actually required
            require_role(identity, role, project)
        if (
            reads_data
            and DATA_PARAMETERS & names.keys()
            and not identity.may(Role.VIEWER, ALL_PROJECTS)
        ):
            DataAccess(platform, identity).require_path(names)
    elif scope is Scope.EVERYWHERE:
        require_role(identity, role, ALL_PROJECTS)
    elif not identity.has_role_in_any_project(role):
        raise missing_role_error(identity, role, "any project")
    return names


def operation[**P, R](
    method: str,
    path: str,
    role: Role,
    scope: Scope = Scope.EVERYWHERE,
    *,
    changes: bool | None = None,
    noted: str = "",
    metadata_only: bool = False,
    python: str = "",
) -> Callable[[Callable[P, R]], Operation[P, R]]:
    """Declares an ``Operation``. By default, only GET operations are treated as read-only.

    Set ``metadata_only`` if the result has nothing that was read or computed from stored values.

    ``python`` declares the method of ``Store``, as in ``"get(service=features, keys) -> values"``.
    It lists the positional parameters, and after a ``*`` any others that are renamed. All other
    arguments and fields become keywords. The arrow selects a key of the result, or ``None``. A
    private method is for a subject's ``client.py``. After a change, run ``make docs``.
    """
    is_write = method != "GET" if changes is None else changes
    return lambda function: Operation(
        function, method, path, role, scope, is_write, noted, metadata_only, python
    )


def operations_in(module_name: str) -> list[AnyOperation]:
    """Returns the operations declared in a module, or in all of a package's modules."""
    module = import_module(module_name)
    if hasattr(module, "__path__"):
        submodules = pkgutil.iter_modules(module.__path__, f"{module_name}.")
        return [member for submodule in submodules for member in operations_in(submodule.name)]
    operations = [member for member in vars(module).values() if isinstance(member, Operation)]
    return [member for member in operations if member.function.__module__ == module_name]
