# compiled with mypyc
"""Reads the structure of native request bodies. Their values are checked later."""

from __future__ import annotations

from json import JSONDecodeError
from typing import Any, Final, NamedTuple, final

from mypy_extensions import mypyc_attr

from tondo.features.definitions.horizon import HORIZON_FIELD
from tondo.features.errors import BadInput
from tondo.features.reading import json_text
from tondo.serving.errors import TooLarge
from tondo.serving.inputs.fields import parse_time, suggest_names
from tondo.serving.inputs.json_limits import MAX_VALUES, check_json_size

MAX_BODY: Final = 16 * 1024 * 1024
MAX_ROWS: Final = 10_000
_TOP_LEVEL_KEYS: Final[tuple[str, ...]] = ("entities", "request", "rows", "at", "k", "horizons")
_ROW_KEYS: Final[tuple[str, ...]] = ("entities", "request")
K_HINT: Final = 'Send one JSON request for each user: {"entities": {…}, "request": {…}, "k": 10}.'
_FORMAT_HINT: Final = (
    'Send {"entities": {…}, "request": {…}} or {"rows": [{"entities": {…}, "request": {…}}, …]}.'
)


@final
@mypyc_attr(acyclic=True)
class Row:
    """Entity keys and request fields of one prediction, as received."""

    def __init__(self, entities: dict[str, Any], request: dict[str, Any]) -> None:
        self.entities: Final = entities
        self.request: Final = request


class Request(NamedTuple):
    """A request's rows, optional timestamp (UTC µs), and the number of items to recommend."""

    rows: tuple[Row, ...]
    at: int | None
    k: int = 0


def parse_json(body: Any, format_hint: str = _FORMAT_HINT, max_values: int = MAX_VALUES) -> object:
    """Parses a JSON body. Raises TooLarge, or BadInput with the position and ``format_hint``."""
    check_json_size(body, max_values)
    try:
        return json_text.parse_json(body)
    except JSONDecodeError as error:
        hint = "The body is empty. Send a JSON object." if not body.strip() else format_hint
        raise BadInput(f"the body is not JSON: {error}", hint) from None


def body_too_large_error(size: int) -> TooLarge:
    """Returns the error for a request body that exceeds ``MAX_BODY`` bytes."""
    return TooLarge(
        f"the body is {size:,} bytes, but the limit is {MAX_BODY:,}", "Send fewer rows at a time."
    )


def read_request(body: object) -> Request:
    """Parses a native request body. Raises BadInput if its structure is invalid.

    A body that is already a ``Request`` is returned unchanged.
    """
    if type(body) is Request:
        return body
    if type(body) is not dict:
        raise BadInput("the body must be a JSON object", _FORMAT_HINT)
    if "horizons" in body:
        request = read_request({name: each for name, each in body.items() if name != "horizons"})
        return request._replace(rows=_for_each_horizon(request.rows, body["horizons"]))
    timestamp = parse_time(body["at"], '"at"') if "at" in body else None
    if "rows" in body:
        if "k" in body:
            raise BadInput('a request with "k" cannot have "rows"', K_HINT)
        _reject_unknown_fields(body, ("rows", "at"))
        return Request(_parse_rows(body["rows"]), timestamp)
    _reject_unknown_fields(body, _TOP_LEVEL_KEYS)
    return Request((_parse_row(body),), timestamp, read_k(body) if "k" in body else 0)


def read_k(body: object) -> int:
    """Returns how many items a JSON body or a ``Request`` asks for, or 0. Raises BadInput."""
    if not isinstance(body, dict) or "k" not in body:
        return body.k if isinstance(body, Request) else 0
    if type(k := body["k"]) is not int or not 0 < k <= MAX_ROWS:
        raise BadInput(f'"k" must be an integer from 1 to {MAX_ROWS:,}', K_HINT)
    return k


def _for_each_horizon(rows: tuple[Row, ...], horizons: object) -> tuple[Row, ...]:
    if type(horizons) is not list or not horizons:
        raise BadInput('"horizons" must be a non-empty list', 'Send "horizons": ["1d", "7d"].')
    _check_row_count(len(rows) * len(horizons))
    if any(row.request.get(HORIZON_FIELD) is not None for row in rows):
        raise BadInput(f'the request has both "horizons" and "{HORIZON_FIELD}"', "Remove one.")
    return tuple(
        Row(row.entities, {**row.request, HORIZON_FIELD: each}) for row in rows for each in horizons
    )


def _check_row_count(count: int) -> None:
    if count > MAX_ROWS:
        raise TooLarge(
            f"the request is too large: {count} rows", f"Send at most {MAX_ROWS} at a time."
        )


def _parse_rows(rows: object) -> tuple[Row, ...]:
    if type(rows) is not list or not rows:
        raise BadInput('"rows" must be a non-empty list', _FORMAT_HINT)
    _check_row_count(len(rows))
    return tuple([_parse_list_row(row) for row in rows])


def _parse_list_row(row: object) -> Row:
    if not isinstance(row, dict):
        raise BadInput("a row must be a JSON object", _FORMAT_HINT)
    if len(row) != 2 or "entities" not in row or "request" not in row:
        if "horizons" in row:
            hint = 'Move it to the top level, beside "rows".'
            raise BadInput('a row cannot have "horizons"', hint)
        _reject_unknown_fields(row, _ROW_KEYS)
    return _parse_row(row)


def _parse_row(row: dict[str, object]) -> Row:
    return Row(_read_object(row, "entities"), _read_object(row, "request"))


def _read_object(row: dict[str, object], name: str) -> dict[str, Any]:
    value = row.get(name)
    if isinstance(value, dict):
        return value
    if name in row:
        raise BadInput(f'"{name}" must be a JSON object', _FORMAT_HINT)
    return {}


def _reject_unknown_fields(fields: dict[Any, Any], allowed_names: tuple[str, ...]) -> None:
    for name in fields:
        if name not in allowed_names:
            raise BadInput(f"unknown field {name!r}", suggest_names(name, allowed_names))
