"""Joins the rows of several requests into one block, and divides its response among them."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from typing import Any, NamedTuple

import orjson

from tondo.features.errors import BadInput
from tondo.features.online.blocks import ServedBlock
from tondo.serving.inputs.call import Call
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.models.model import ReadyReader


class ParsedRequests(NamedTuple):
    """The rows of valid requests that have one query time."""

    rows: dict[Call, list[Any]]
    query_time: int


def parse_together(plan: RequestShape, requests: Iterable[Call], now: int) -> ParsedRequests:
    """Leaves out invalid requests, and those that ask for another time than the first."""
    rows_by_request: dict[Call, list[Any]] = {}
    query_time = now
    for request in requests:
        try:
            rows, time = plan.read(orjson.loads(request.body), now)
        except BadInput, orjson.JSONDecodeError:
            continue
        if time == query_time or not rows_by_request:
            rows_by_request[request], query_time = rows, time
    return ParsedRequests(rows_by_request, query_time)


def read_together(
    read: ReadyReader, requests: ParsedRequests
) -> tuple[list[Any], ServedBlock | None]:
    """Removes the requests that are not ready, and returns the others' rows and features."""
    while requests.rows:
        all_rows = [*chain(*requests.rows.values())]
        result = read(all_rows, requests.query_time)
        if isinstance(result, ServedBlock):
            return all_rows, result
        owners = [request for request, rows in requests.rows.items() for _ in rows]
        for row in result:
            requests.rows.pop(owners[row], None)
    return [], None


def split_response(response: dict[str, Any], requests: ParsedRequests) -> dict[Call, bytes]:
    """Returns each request's part of a response as JSON. It overwrites ``response``."""
    predictions, classes = response["predictions"], response.get("predicted_classes")
    start, bodies = 0, {}
    for request, rows in requests.rows.items():
        end = start + len(rows)
        response["predictions"], response["request_id"] = predictions[start:end], request.id
        if classes:
            response["predicted_classes"] = classes[start:end]
        start, bodies[request] = end, orjson.dumps(response)
    return bodies
