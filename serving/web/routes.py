"""The table of all routes, for matching requests and for the OpenAPI document."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from types import MappingProxyType
from urllib.parse import unquote

from tondo.features.errors import NotFound
from tondo.serving.errors import WrongMethod

MAX_ARGUMENT_LENGTH = 200
_CACHE_SIZE = 8_192


@dataclass(frozen=True, slots=True)
class HttpRoute:
    """An HTTP route: an operation with its method, path template and summary.

    An open route needs no API key, because load balancers and probes use it.
    """

    operation: str
    method: str
    path: str
    says: str
    is_open: bool = False


_MODEL_PATH = "/v2/models/{model}"
_VERSION_PATH = f"{_MODEL_PATH}/versions/{{version}}"

ROUTES = (
    HttpRoute("predict", "POST", "/v1/models/{model}/predict", "Look up features and predict"),
    HttpRoute("features", "POST", "/v1/features/{service}", "Read a service's online features"),
    HttpRoute("events", "POST", "/v1/sources/{source}/events", "Append events to a source's log"),
    HttpRoute("models", "GET", "/v1/models", "List the served models and their required inputs"),
    HttpRoute("health", "GET", "/healthz", "Liveness check", is_open=True),
    HttpRoute("openapi", "GET", "/openapi.json", "This document"),
    HttpRoute(
        "openapi", "GET", "/v1/models/{model}/openapi.json", "OpenAPI document for one model"
    ),
    HttpRoute("server", "GET", "/v2", "Server metadata"),
    HttpRoute("live", "GET", "/v2/health/live", "Liveness check", is_open=True),
    HttpRoute("ready", "GET", "/v2/health/ready", "Check that all models are ready", is_open=True),
    HttpRoute("metadata", "GET", _MODEL_PATH, "Describe a model's inputs and outputs"),
    HttpRoute("metadata", "GET", _VERSION_PATH, "Describe a model's inputs and outputs"),
    HttpRoute("model_ready", "GET", f"{_MODEL_PATH}/ready", "Check that a model is ready"),
    HttpRoute("model_ready", "GET", f"{_VERSION_PATH}/ready", "Check that a model is ready"),
    HttpRoute("infer", "POST", f"{_MODEL_PATH}/infer", "Predict from client-supplied features"),
    HttpRoute("infer", "POST", f"{_VERSION_PATH}/infer", "Predict from client-supplied features"),
)


@lru_cache(maxsize=_CACHE_SIZE)
def match_route(method: str, path: str) -> tuple[HttpRoute, Mapping[str, str]]:
    """Returns the matching route and path parameters. Raises NotFound or WrongMethod."""
    matches = [
        (route, match) for route, matcher in _ROUTE_MATCHERS if (match := matcher(path)) is not None
    ]
    for route, match in matches:
        if route.method == method:
            arguments = {name: unquote(value) for name, value in match.groupdict().items()}
            return route, MappingProxyType(arguments)
    if matches:
        allowed_route = matches[0][0]
        hint = f"Use {allowed_route.method} {allowed_route.path}."
        raise WrongMethod(f"{path} does not accept {method}", hint, allowed_route.method)
    raise NotFound(
        f"route {method} {path} not found",
        f"Use one of {', '.join(f'{route.method} {route.path}' for route in ROUTES)}.",
    )


def _compile_path(path: str) -> re.Pattern[str]:
    argument_pattern = rf"(?P<\1>[^/]{{1,{MAX_ARGUMENT_LENGTH}}})"
    return re.compile(re.sub(r"{(\w+)}", argument_pattern, path) + "/?")


_ROUTE_MATCHERS = [(route, _compile_path(route.path).fullmatch) for route in ROUTES]
