"""Alert operation results and webhook payloads. Times are RFC 3339 in UTC."""

from typing import NotRequired, TypedDict


class _Alert(TypedDict):
    id: str
    resource: str
    kind: str
    text: str
    hint: str
    notice: NotRequired[bool]


class AlertMessage(_Alert):
    """The webhook payload for an alert. ``notice`` is true for a one-time event."""

    since: str
    ended: NotRequired[str]


class ListedAlert(_Alert):
    """An alert and its delivery status. ``ended`` is null until the alert is resolved."""

    since: str | None
    ended: str | None
    delivery: str


class SilencedResource(TypedDict):
    """A silenced resource and the time at which the silence expires."""

    resource: str
    until: str


class AlertTestResult(TypedDict):
    """Confirms that every receiver accepted a test alert."""

    sent: bool
