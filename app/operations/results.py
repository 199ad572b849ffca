"""Results about files that callers send, and about work in the background."""

from typing_extensions import TypedDict


class StartedWork(TypedDict):
    """An operation that runs in the background. ``GET /work/{work}`` returns its result."""

    work: str
