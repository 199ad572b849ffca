"""Receivers of every kind on loopback, and what each of them has been told."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from tests.support.loopback import answering, mail_server


class Notification(NamedTuple):
    """The opening or resolution of an alert on a resource."""

    resource: str
    is_resolved: bool


class Inboxes:
    """The messages of a webhook, two Slack channels, two PagerDuty services, and others."""

    def __init__(self) -> None:
        self._posts: list[tuple[str, Any]] = []
        self.mails: list[Any] = []

    def receive(self, method: str, path: str, headers: Mapping[str, str], body: bytes) -> Any:
        self._posts.append((path.split("/")[1], orjson.loads(body)))
        return 200, b"{}"

    @property
    def webhook(self) -> list[dict[str, Any]]:
        """The webhook's messages, which also have the kind of each alert."""
        return self._bodies("webhook")

    def notifications(self) -> dict[str, list[Notification]]:
        """What each receiver has been told, in order."""
        told = {"webhook": [Notification(a["resource"], "ended" in a) for a in self.webhook]}
        for channel in ("slack-1", "slack-2"):
            texts = [message["text"] for message in self._bodies(channel)]
            told[channel] = [_in_text(text, ":white_check_mark:") for text in texts]
        for key in ("one", "two"):
            told[f"pagerduty-{key}"] = [
                Notification(event["payload"]["source"], event["event_action"] == "resolve")
                for event in self._bodies("pagerduty")
                if event["routing_key"] == key
            ]
        # A subject that was folded onto a line of its own begins with a space.
        told["mail"] = [_in_text(mail["Subject"].strip(), "Ended:") for mail in list(self.mails)]
        return told | {"alertmanager": list(self._changes_in_alertmanager())}

    def _changes_in_alertmanager(self) -> Iterator[Notification]:
        """Open alerts are repeated, so only a change of state counts."""
        states: dict[str, bool] = {}
        for alert in (each for batch in self._bodies("alertmanager") for each in batch):
            labels = alert["labels"]
            is_resolved = int(alert["endsAt"][:4]) - int(alert["startsAt"][:4]) <= 1
            if states.get(labels["id"]) != is_resolved:
                states[labels["id"]] = is_resolved
                yield Notification(labels["resource"], is_resolved)

    def _bodies(self, receiver: str) -> list[Any]:
        return [body for name, body in list(self._posts) if name == receiver]


def _in_text(text: str, resolved: str) -> Notification:
    resource = next(word for word in text.split() if "/" in word)
    return Notification(resource.removesuffix(":"), text.startswith(resolved))


@contextmanager
def alert_inboxes(receivers_file: Path) -> Iterator[Inboxes]:
    """Starts the receivers, and writes their addresses to a file for ``alerts.receivers_file``."""
    inboxes = Inboxes()
    with answering(inboxes.receive) as url, mail_server(inboxes.mails) as port:
        addresses = [
            f"{url}/webhook",
            f"slack+{url}/slack-1",
            f"slack+{url}/slack-2",
            f"pagerduty+{url}/pagerduty?routing_key=one",
            f"pagerduty+{url}/pagerduty?routing_key=two",
            f"alertmanager+{url}/alertmanager",
            f"mail+smtp://127.0.0.1:{port}?from=tondo@example.com&to=oncall@example.com",
        ]
        receivers_file.write_text("\n".join(addresses))
        yield inboxes
