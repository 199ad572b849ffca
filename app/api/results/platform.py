"""Results about the platform itself: its metrics, console and API description."""

from typing import Any

from pydantic import ConfigDict, with_config
from typing_extensions import TypedDict


class RecentMetricSeries(TypedDict):
    """A series with its label values; each point is an RFC 3339 time and a value."""

    labels: tuple[str, ...]
    points: list[tuple[str, float | None]]


class ConsoleTicket(TypedDict):
    """A path that signs the caller in to the console. It works once, within a minute."""

    path: str


@with_config(ConfigDict(extra="allow"))
class OpenApiDocument(TypedDict):
    """An OpenAPI document, as defined by https://spec.openapis.org/oas/v3.1.0."""

    openapi: str
    info: dict[str, Any]
    paths: dict[str, Any]
    components: dict[str, Any]
