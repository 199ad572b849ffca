"""Protocol-independent request and reply types."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol
from urllib.parse import quote

import orjson

from tondo.serving.inputs.json_limits import check_json_depth

if TYPE_CHECKING:
    from tondo.serving.inputs.plan import RequestShape
    from tondo.serving.predictor import Predictor

JSON_MEDIA_TYPE = b"application/json"
JSON_OPTIONS = orjson.OPT_NON_STR_KEYS | orjson.OPT_SERIALIZE_NUMPY
Headers = Sequence[tuple[bytes, bytes]]
Response = tuple[int, Headers, bytes]
"""Status, headers and body."""


class KeyScopes(Protocol):
    """Knows what each API key reaches."""

    def allows_path(self, authorization: bytes, path: str) -> bool:
        """Whether the API key's scope includes this path."""
        ...


@dataclass(frozen=True, slots=True)
class ServedOperation:
    """An API operation, with its metric label and handler function.

    ``is_open`` skips authentication, and ``is_cheap`` skips admission control.
    """

    name: str
    answer: Callable[[Predictor, Call], Any] = lambda predictor, call: None
    is_open: bool = False
    is_cheap: bool = False


UNKNOWN_OPERATION = ServedOperation("other", is_cheap=True)
"""The placeholder operation for unknown paths and methods."""


class RequestGroup(Protocol):
    """The connections of requests for one path whose headers mean the same.

    A request is served alone unless it is answered or claimed before the handler returns.
    """

    requests: list[Call]

    def claim(self, requests: Iterable[Call]) -> None:
        """Keeps requests waiting until they are answered or left."""
        ...

    def send_predictions(self, bodies: Mapping[Call, bytes]) -> None:
        """Answers requests with their JSON."""
        ...

    def send(self, request: Call, response: Response) -> None:
        """Answers one request."""
        ...

    def leave(self, requests: Iterable[Call]) -> None:
        """Serves claimed requests one by one."""
        ...


@dataclass(slots=True, eq=False)
class Call:
    """A request in HTTP form, shared by all protocols.

    ``arguments`` contains the path parameters. ``came`` is the arrival time (``perf_counter_ns``),
    or 0 if unknown. ``more_scope`` lists extra entries for the ASGI scope. A call with a ``group``
    stands for all of its requests. ``tier`` is that of its model, once it was admitted inline.
    ``keys`` is set when its API key has been checked.
    """

    path: str
    headers: Mapping[bytes, bytes]
    body: Any = b""
    query: bytes = b""
    operation: ServedOperation = UNKNOWN_OPERATION
    id: str = ""
    came: int = 0
    more_scope: Sequence[tuple[str, object]] = ()
    group: RequestGroup | None = None
    tier: int = 0
    arguments: Mapping[str, str] = field(init=False)
    keys: KeyScopes = field(init=False)

    @property
    def kind(self) -> bytes:
        """The media type of the body in lower case, without its parameters."""
        return _media_type(self.headers.get(b"content-type", b""))

    @property
    def wants_provenance(self) -> bool:
        """Whether the request has ``?explain=1``."""
        return bool(self.query) and b"explain=1" in self.query.split(b"&")

    def may_reach(self, kind: str, name: str) -> bool:
        """Whether the request's key, which must have been checked, also reaches ``KIND/NAME``."""
        path = f"/v1/{kind}/{quote(name, safe='')}"
        return self.keys.allows_path(self.headers.get(b"authorization", b""), path)

    def may_read(self, plan: RequestShape) -> bool:
        """Whether the caller may see the values of a model's features."""
        return self.may_reach("features", plan.service)

    def answer(self, predictor: Predictor) -> Any:
        """Runs the operation's handler. Raises NotLoaded if a model is not in memory."""
        try:
            return self.operation.answer(predictor, self)
        except RecursionError:
            # No valid request is deep, so the others need not pay for this check.
            if isinstance(self.body, bytes):
                check_json_depth(self.body)
            raise


class Reply(NamedTuple):
    """A response: body, media type, and additional headers."""

    body: bytes
    kind: bytes = JSON_MEDIA_TYPE
    headers: tuple[tuple[bytes, bytes], ...] = ()


@lru_cache(256)
def _media_type(header: bytes) -> bytes:
    return header.partition(b";")[0].strip().lower()
