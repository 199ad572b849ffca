"""Declares control API routes with their required roles.

If a route's path references a resource, such as ``{deployment}``, the caller needs the role in that
resource's project. Other routes require the role in all projects, unless they filter their results
by project.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, replace
from inspect import Parameter, Signature
from typing import Annotated, Any

from fastapi import APIRouter, Depends, Query, Request, Response
from fastapi.responses import HTMLResponse
from fastapi.routing import APIRoute

from tondo.app.access.roles import Identity, Role, caller
from tondo.app.api.role_hints import add_role_hint
from tondo.app.catalog.names import STORED
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import (
    AnyOperation,
    Page,
    Scope,
    check_caller,
    is_body_model,
)
from tondo.app.operations.results import StartedWork
from tondo.app.operations.worker import start_operation
from tondo.serving.errors import Forbidden
from tondo.serving.inputs.json_limits import check_json_depth, check_json_size


@dataclass(frozen=True, slots=True)
class RouteAccess:
    """The role and scope that a route requires."""

    role: Role
    scope: Scope
    route: tuple[str, str]
    reads_data: bool

    def check(self, request: Request) -> None:
        """Raises Forbidden if the caller lacks the role, and NotFound for hidden resources."""
        platform, identity, path_params = (
            _request_platform(request),
            _current_identity(),
            request.path_params,
        )
        try:
            path_params.update(
                check_caller(
                    platform, identity, self.role, self.scope, path_params, self.reads_data
                )
            )
        except Forbidden as error:
            add_role_hint(platform.settings, identity, self.route, error)
            raise


class _BoundedJsonRoute(APIRoute):
    """A route that checks the limits of a JSON body before FastAPI parses it."""

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        handle = super().get_route_handler()

        async def check_and_handle(request: Request) -> Response:
            body = await request.body()
            check_json_size(body)
            check_json_depth(body)
            return await handle(request)

        return check_and_handle if self.body_field else handle


class RouteGroup(APIRouter):
    """A group of routes that share an OpenAPI tag.

    ``needs`` maps each (method, path) pair to its required role. ``results`` maps each pair to its
    JSON response type.
    """

    def __init__(self, tag: str) -> None:
        super().__init__(tags=[tag], route_class=_BoundedJsonRoute)
        self.needs: dict[tuple[str, str], RouteAccess] = {}
        self.results: dict[tuple[str, str], Any] = {}

    def add[Handler: Callable[..., Any]](
        self,
        method: str,
        path: str,
        role: Role,
        scope: Scope = Scope.EVERYWHERE,
        *,
        result: Any = None,
        reads_data: bool = True,
        **options: Any,
    ) -> Callable[[Handler], Handler]:
        """Returns a decorator that registers a route requiring ``role`` within ``scope``.

        If the handler returns a raw ``Response``, pass the type of its JSON body as ``result``.
        For ``reads_data``, see ``Operation``.
        """
        access = self.needs[method, path] = RouteAccess(role, scope, (method, path), reads_data)

        options["openapi_extra"] = {"x-role": role.word, "x-scope": scope.name.lower()}
        return self._register(method, path, result, dependencies=[Depends(access.check)], **options)

    def add_scoped[Handler: Callable[..., Any]](
        self, method: str, path: str, *, result: Any = None, **options: Any
    ) -> Callable[[Handler], Handler]:
        """Returns a decorator that registers a route which checks the key's patterns itself."""

        options["openapi_extra"] = {"x-role": "follower", "x-scope": "key"}
        return self._register(method, path, result, **options)

    def add_public[Handler: Callable[..., Any]](self, path: str) -> Callable[[Handler], Handler]:
        """Returns a decorator that registers a GET route with no role check."""

        return self._register("GET", path, None)

    def _register[Handler: Callable[..., Any]](
        self, method: str, path: str, result: Any, **options: Any
    ) -> Callable[[Handler], Handler]:
        def register(handler: Handler) -> Handler:
            model = self._declare_result(method, path, handler, result)
            self.add_api_route(path, handler, methods=[method], response_model=model, **options)
            return handler

        return register

    def _declare_result(
        self, method: str, path: str, handler: Callable[..., Any], result_type: Any
    ) -> Any:
        """Records a route's result type and returns the ``response_model`` for FastAPI.

        The response model is always ``Any`` or None. Given the real type, FastAPI would drop or
        coerce values that don't match it, such as those stored by older releases, and the HTTP and
        Python APIs would return different results.
        """
        return_type = inspect.signature(handler, eval_str=True).return_annotation
        is_raw_response = return_type is Page or Response in getattr(return_type, "__mro__", ())
        if result_type is not None or not is_raw_response:
            self.results[method, path] = result_type or return_type
        return None if is_raw_response else Any

    def add_operation(self, operation: AnyOperation) -> None:
        """Registers a route for an operation."""
        returns_page = operation.signature.return_annotation is Page
        options: dict[str, Any] = {"response_class": HTMLResponse} if returns_page else {}
        options["reads_data"] = operation.reads_data
        register_route = self.add(
            operation.method, operation.path, operation.role, operation.scope, **options
        )
        register_route(_build_handler(operation))


def _build_handler(operation: AnyOperation) -> Callable[..., Any]:
    """Wraps an operation in a FastAPI handler with a matching signature."""

    def handler(platform: Platform, who: Identity, **arguments: Any) -> Any:
        return start_operation(platform, who, operation, **arguments)

    dependencies = {"platform": PlatformDep, "who": Caller}
    parameters = [
        Parameter(n, Parameter.KEYWORD_ONLY, annotation=kind) for n, kind in dependencies.items()
    ]
    parameters += [
        _route_parameter(parameter, operation.path) for parameter in operation.parts.values()
    ]
    return_type = (
        StartedWork if operation.is_long_running else operation.signature.return_annotation
    )
    handler.__name__, handler.__doc__ = operation.name, operation.function.__doc__
    signature = Signature(parameters, return_annotation=return_type)
    handler.__signature__ = signature  # type: ignore[attr-defined]
    handler.changes = operation.changes  # type: ignore[attr-defined]
    return handler


def _route_parameter(parameter: Parameter, path: str) -> Parameter:
    """Marks a parameter as a query parameter unless it comes from the path or body."""
    annotation = parameter.annotation
    if not is_body_model(annotation) and f"{{{parameter.name}}}" not in path:
        annotation = Annotated[annotation, Query()]
    return parameter.replace(kind=Parameter.KEYWORD_ONLY, annotation=annotation)


def _request_platform(request: Request) -> Platform:
    platform: Platform = request.app.state.platform
    return platform


def _current_identity() -> Identity:
    identity = caller.get()
    assert identity is not None, "the caller has not been authenticated"
    return identity


async def _get_caller() -> Identity:
    return _current_identity()


async def _get_platform(request: Request) -> Platform:
    return replace(_request_platform(request), project=STORED)


PlatformDep = Annotated[Platform, Depends(_get_platform)]
"""The FastAPI dependency that provides the platform."""
Caller = Annotated[Identity, Depends(_get_caller)]
"""The FastAPI dependency that provides the authenticated caller."""
