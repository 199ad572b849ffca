"""Result types for platform metrics, console sign-in and the OpenAPI document."""

from typing import Any, TypedDict

from pydantic import ConfigDict, with_config


class RecentMetricSeries(TypedDict):
    """A labeled time series. Each point is an RFC 3339 timestamp and a value."""

    labels: tuple[str, ...]
    points: list[tuple[str, float | None]]


class ConsoleTicket(TypedDict):
    """A single-use console sign-in path that expires after one minute."""

    path: str


@with_config(ConfigDict(extra="allow"))
class OpenApiDocument(TypedDict):
    """An OpenAPI document, as defined by https://spec.openapis.org/oas/v3.1.0."""

    openapi: str
    info: dict[str, Any]
    paths: dict[str, Any]
    components: dict[str, Any]
