"""Protocol-independent request and reply types."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from tondo.serving.predictor import Predictor

JSON = b"application/json"


@dataclass(frozen=True, slots=True)
class ServedOperation:
    """An API operation: its name in metrics and its handler function.

    An open operation needs no API key, and a cheap one no admission.
    """

    name: str
    answer: Callable[[Predictor, Call], Any] = lambda predictor, call: None
    is_open: bool = False
    is_cheap: bool = False


UNKNOWN = ServedOperation("other", is_cheap=True)
"""A path or method that does not exist."""


@dataclass(slots=True, eq=False)
class Call:
    """A request in HTTP form. Other interfaces convert their requests to this form.

    ``arguments`` are those in the path. ``came`` is the arrival time (``perf_counter_ns``), 0 if it
    is not known. If the request needs an ASGI scope, that also has what is in ``more_scope``.
    """

    path: str
    headers: Mapping[bytes, bytes]
    body: Any = b""
    query: bytes = b""
    operation: ServedOperation = UNKNOWN
    id: str = ""
    came: int = 0
    more_scope: Sequence[tuple[str, object]] = ()
    arguments: Mapping[str, str] = field(init=False)

    @property
    def kind(self) -> bytes:
        """The media type of the body in lower case, without its parameters."""
        return _media_type(self.headers.get(b"content-type", b""))

    @property
    def wants_provenance(self) -> bool:
        """Whether the request has ``?explain=1``."""
        return bool(self.query) and b"explain=1" in self.query.split(b"&")

    def answer(self, predictor: Predictor) -> Any:
        """Runs the operation's handler. Raises NotLoaded if a model is not in memory."""
        return self.operation.answer(predictor, self)


class Reply(NamedTuple):
    """A response: body, media type, and additional headers."""

    body: bytes
    kind: bytes = JSON
    headers: tuple[tuple[bytes, bytes], ...] = ()


@lru_cache(256)
def _media_type(header: bytes) -> bytes:
    return header.partition(b";")[0].strip().lower()
