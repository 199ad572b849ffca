"""Result types for uploads and background work."""

from typing import Any

from typing_extensions import TypedDict


class UploadedFile(TypedDict):
    """The id of an uploaded file or folder, which is kept for a day."""

    file: str


class UploadedSize(TypedDict):
    """The size of an upload so far, which is the offset of its next part."""

    bytes: int


class StartedWork(TypedDict):
    """An operation that runs in the background. ``GET /work/{work}`` returns its result."""

    work: str


class WorkState(TypedDict):
    """The state of an operation that runs in the background.

    ``result`` is null until it has ended, and then follows the ``x-result`` schema of the route
    that started it. ``progress`` is the current step, the units done and their total.
    """

    ended: bool
    result: Any
    progress: tuple[str, int, int] | None


class CancelledWork(TypedDict):
    """The id of background work that was cancelled or had already ended."""

    cancelled: str
