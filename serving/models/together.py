"""Joins the rows of several requests into one block, and divides its response among them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any

import orjson

from tondo.features.online.blocks import ServedBlock
from tondo.features.online.reader import FeatureReader
from tondo.serving.errors import BadInput
from tondo.serving.models.model import LoadedModel


def read_together(
    model: LoadedModel, bodies: Sequence[bytes], now: int
) -> tuple[dict[int, int], list[Any], ServedBlock] | None:
    """Returns the row count of each request that is ready, and all their rows and features."""
    reader, read = model.reader, model.plan.read
    if not (model.scores_together and isinstance(reader, FeatureReader)):
        return None
    requests, query_time = dict[int, list[Any]](), now
    for number, body in enumerate(bodies):
        try:
            rows, time = read(orjson.loads(body), now)
        except (BadInput, orjson.JSONDecodeError):
            continue
        if time == query_time or not requests:
            requests[number], query_time = rows, time
    while requests:
        all_rows = [*chain(*requests.values())]
        result = reader.read_ready(all_rows, query_time)
        if isinstance(result, ServedBlock):
            return dict(zip(requests, map(len, requests.values()), strict=True)), all_rows, result
        owners = [number for number, rows in requests.items() for _ in rows]
        for row in result:
            requests.pop(owners[row], None)
    return None


def split_response(
    whole: dict[str, Any], requests: Iterable[tuple[str, int]]
) -> Iterator[dict[str, object]]:
    """Yields the response for each id and row count."""
    start, predictions, classes = 0, whole["predictions"], whole.get("predicted_classes")
    for request_id, size in requests:
        response, end = whole.copy(), start + size
        response["predictions"], response["request_id"] = predictions[start:end], request_id
        if classes:
            response["predicted_classes"] = classes[start:end]
        start = end
        yield response
