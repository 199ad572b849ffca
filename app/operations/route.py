"""Describes how to call an operation over HTTP."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

ROWS_FIELD = "rows"
"""The request field for data files. It is the only field that also accepts folders."""
ESCAPED_SLASH = "%2F"
"""The escape for the slash in ``project/name``. It is URL-encoded again in API paths."""


@dataclass(frozen=True, slots=True)
class Route:
    """An operation's HTTP method and path, and how its arguments and result are sent.

    Attributes:
        body: The parameter that is sent as the request body, if there is one.
        file_lists: The body's fields that accept several files.
        has_output_type: Whether the body's field ``type`` selects the output file's format.
        returns_page: Whether the result is HTML instead of JSON.
    """

    method: str
    path: str
    body: str = ""
    file_lists: Sequence[str] = ()
    has_output_type: bool = False
    returns_page: bool = False

    def request(self, **arguments: Any) -> tuple[str, str, Any, dict[str, Any]]:
        """Returns the HTTP method, path, body and query for a call to the control API."""
        names = {
            name: quote(str(value).replace("/", ESCAPED_SLASH), safe="")
            for name, value in arguments.items()
            if f"{{{name}}}" in self.path
        }
        query = {
            name: value
            for name, value in arguments.items()
            if name not in names and name != self.body and value is not None
        }
        return self.method, self.path.format(**names), arguments.get(self.body), query
