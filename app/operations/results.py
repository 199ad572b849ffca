"""Result types for uploads and background work."""

from typing import Any, TypedDict


class UploadedFile(TypedDict):
    """The id of an uploaded file or folder. Uploads expire after a day."""

    file: str


class UploadedSize(TypedDict):
    """The number of bytes uploaded so far. Use it as the offset of the next chunk."""

    bytes: int


class StartedWork(TypedDict):
    """The id of a background operation. Poll ``GET /work/{work}`` for the result."""

    work: str


class WorkState(TypedDict):
    """The state of a background operation.

    ``result`` is null until the operation finishes, and then matches the ``x-result`` schema of the
    route that started it. ``progress`` is (current step, completed units, total units).
    """

    ended: bool
    result: Any
    progress: tuple[str, int, int] | None


class CancelledWork(TypedDict):
    """The id of a background operation that was canceled or had already finished."""

    cancelled: str
