"""People are told what is wrong: once, also after a failure, and not while it is silenced."""

from __future__ import annotations

import hmac
import json
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tests.support.loopback import answering, mail_server
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import Status, make
from tondo.app.errors import SettingsError
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.alerts.policy.findings import Alert
from tondo.app.monitoring.alerts.service.alert_store import ActiveSilence, AlertStore
from tondo.app.monitoring.alerts.service.alerting import Alerting, list_alerts
from tondo.app.monitoring.alerts.service.channels import SIGNATURE_HEADER
from tondo.app.monitoring.alerts.service.receivers import load_valid_receivers, try_send
from tondo.features.durations import HOUR, MINUTE, SECOND

DRIFT = Alert("Monitor/watch", "drift", "3 of 8 columns drifted")
ROLLOUT = Alert("Deployment/fraud", "rollout", "it was rolled back")
BURN = Alert("Deployment/fraud", "budget", "20 of 100 requests failed", pause=HOUR)


@dataclass
class Webhook:
    """A receiver on this machine, which answers with ``status``."""

    url: str = ""
    status: int = 200
    received: list[dict[str, Any]] = field(default_factory=list)
    is_signed: bool = False

    def answer(self, _: str, path: str, headers: Any, body: bytes) -> tuple[int, bytes]:
        """Keeps what came."""
        signature = f"sha256={hmac.new(b'secret', body, 'sha256').hexdigest()}"
        self.is_signed = headers[SIGNATURE_HEADER] == signature
        self.received.append(json.loads(body))
        return self.status, b""


@pytest.fixture
def webhook() -> Iterator[Webhook]:
    """One that is there."""
    made = Webhook()
    with answering(made.answer) as url:
        made.url = f"{url}/hook?to=risk"
        yield made


class Told(ControlBench):
    """A control plane whose alerts go to a webhook."""

    def __init__(self, folder: Path, webhook: Webhook) -> None:
        super().__init__(folder)
        secret = folder / "secret"
        secret.write_text("secret\n")
        alerts = {
            "TONDO_ALERTS_WEBHOOK_URL": webhook.url,
            "TONDO_ALERTS_WEBHOOK_SECRET_FILE": str(secret),
        }
        settings = load_settings(environ={**alerts, "TONDO_HOME": str(folder / "home")})
        self.platform = Platform(settings, self.clock)
        self.alerting = Alerting(self.platform, self.catalog)

    def watch(self, alert: str | None) -> None:
        """Records what a monitor found."""
        if not self.catalog.list("Monitor"):
            self.catalog.write([Put(make("Monitor", "watch", {"family": FAMILY}), 0)])
        self.catalog.set_status("Monitor", "watch", Status(1, "Drifted", (), {"alert": alert}))


def test_an_alert_is_delivered_once_it_can_be(tmp_path: Path, webhook: Webhook) -> None:
    """Signed, with the same id each time, later after each failure, and by a new process too."""
    bench = Told(tmp_path, webhook)
    bench.watch("3 of 8 columns drifted")
    webhook.status = 500
    bench.alerting()
    bench.alerting.delivery.wait()
    (row,) = list_alerts(bench.platform.home, bench.platform.clock)
    assert row["delivery"] == "will retry: webhook: responded with status 500"
    silence = ActiveSilence(2 * SECOND, "a holiday", "ann")
    AlertStore(bench.platform.home.alerts).silence("Monitor/watch", silence)
    (row,) = list_alerts(bench.platform.home, bench.platform.clock)
    assert row["delivery"] == "silenced by ann until 1970-01-01T00:00:02Z: a holiday"
    webhook.status = 204
    alerting = Alerting(bench.platform, bench.catalog)
    for wait in (SECOND, 10 * SECOND, HOUR):
        bench.clock.moment += wait
        alerting()
        alerting.delivery.wait()
    first, second = webhook.received
    assert first == second
    assert first["text"] == "Monitor/watch: 3 of 8 columns drifted"
    assert webhook.is_signed
    (row,) = list_alerts(bench.platform.home, bench.platform.clock)
    assert (row["delivery"], row["ended"]) == ("delivered", None)


def test_people_are_told_once(tmp_path: Path) -> None:
    """As long as it goes on; again if it returns. The end of one that flickers has to last."""
    book = AlertStore(tmp_path / "alerts.db")
    told = []
    for minute, found in enumerate([[DRIFT, BURN], [DRIFT, BURN], [], [DRIFT, BURN], []]):
        book.note(found, minute * MINUTE, deliver=True)
        for alert in book.list_due(minute * MINUTE):
            told.append((minute, alert.kind, alert.ended is None))
            book.mark_queued([alert])
    both = [(0, True), (2, False), (3, True)]
    steps = [(minute, kind, begins) for minute, begins in both for kind in ("drift", "budget")]
    assert sorted(told) == sorted([*steps, (4, "drift", False)])
    book.note([], 4 * MINUTE + HOUR, deliver=True)
    (ended,) = book.list_due(4 * MINUTE + HOUR)
    assert (ended.kind, ended.ended) == ("budget", 4 * MINUTE), "it does not flicker any more"
    book.mark_queued([ended])
    rollouts = [replace(ROLLOUT, version=version) for version in (2, 3)]
    for rollout in rollouts:
        book.note([rollout], HOUR, deliver=True)
    assert [alert.version for alert in book.list_due(HOUR)] == [2, 3]
    for alert in book.list_due(HOUR):
        book.mark_queued([alert])
    book.note([BURN], 2 * HOUR, deliver=True)
    assert [a.kind for a in book.list_due(2 * HOUR) if a.ended is None] == ["budget"]


def test_another_cause_is_told_and_another_number_is_not(tmp_path: Path) -> None:
    """The list always has the latest text."""
    book, told = AlertStore(tmp_path / "alerts.db"), []
    texts = ["amount drifted by 0.3", "amount drifted by 0.4", "amount, age drifted by 0.4"]
    for minute, text in enumerate([*texts, "age, amount drifted by 0.5"]):
        book.note([replace(DRIFT, text=text)], minute * MINUTE, deliver=True)
        told += [(alert.id, alert.text) for alert in book.list_due(minute * MINUTE)]
        for alert in book.list_due(minute * MINUTE):
            book.mark_queued([alert])
        assert book.read(HOUR)[0][0].text == text
    assert told == [(1, texts[0]), (1, texts[2])]


def test_a_silenced_resource_is_left_alone(tmp_path: Path) -> None:
    """What still goes on afterwards is told then."""
    book = AlertStore(tmp_path / "alerts.db")
    book.silence(DRIFT.resource, ActiveSilence(HOUR))
    book.silence(BURN.resource, ActiveSilence(HOUR))
    book.note([DRIFT, BURN], 0, deliver=True)
    book.note([DRIFT], MINUTE, deliver=True)
    assert book.list_due(MINUTE) == []
    assert [alert.kind for alert in book.list_due(HOUR)] == ["drift"]


def test_what_nobody_heard_of_is_told_when_it_returns(tmp_path: Path) -> None:
    """It ended while it was silenced, or there was no receiver yet."""
    book = AlertStore(tmp_path / "alerts.db")
    book.silence(BURN.resource, ActiveSilence(10 * MINUTE))
    book.note([BURN], 0, deliver=True)
    book.note([], MINUTE, deliver=True)
    book.note([BURN], 20 * MINUTE, deliver=True)
    assert [alert.kind for alert in book.list_due(20 * MINUTE)] == ["budget"]
    late = AlertStore(tmp_path / "late.db")
    late.note([DRIFT], 0, deliver=False)
    assert late.list_due(MINUTE) == []
    late.note([DRIFT], MINUTE, deliver=True)
    assert [alert.kind for alert in late.list_due(MINUTE)] == ["drift"]


def test_alerts_from_the_command_line(tondo: Any, applied: Path, webhook: Webhook) -> None:
    """They are listed and silenced without a webhook, and a test says whether one answers."""
    assert "is not running" in tondo("alerts", "list").out
    assert "is silenced until" in tondo("alerts", "silence", "Deployment/fraud", "--for", "2h").out
    assert tondo("alerts", "silence", "Deployment/fruad", "--for", "2h").code == 1
    assert "alerts.webhook_url" in tondo("alerts", "test").err


def test_a_webhook_must_be_an_address(tmp_path: Path) -> None:
    """The error names the setting."""
    with pytest.raises(SettingsError, match=r"alerts\.webhook_url"):
        load_settings(environ={"TONDO_ALERTS_WEBHOOK_URL": "hooks.example.com"})


ENDED = "2027-01-15T09:00:00Z"
ALERT = {
    "id": "7-1",
    "resource": "Deployment/fraud",
    "kind": "late",
    "text": "Deployment/fraud: slow",
    "hint": "Run: tondo slo",
    "since": "2027-01-15T08:00:00Z",
}


def _sent(tmp_path: Path, address: str) -> str:
    """Sends an alert and its end to an address of the list; returns what went wrong."""
    (tmp_path / "receivers").write_text(f"# on call\n\n{address} # since May\n")
    settings = load_settings(environ={"TONDO_ALERTS_RECEIVERS_FILE": str(tmp_path / "receivers")})
    (receiver,) = load_valid_receivers(settings.alerts)
    return try_send(receiver, ALERT) + try_send(receiver, {**ALERT, "ended": ENDED})


def test_tools_for_people_on_call_get_what_they_read(tmp_path: Path, webhook: Webhook) -> None:
    """Each in its own form; the same alert is opened and closed."""
    assert _sent(tmp_path, f"slack+{webhook.url}") == ""
    assert webhook.received[0] == {
        "text": ":rotating_light: Deployment/fraud: slow\nRun: tondo slo"
    }
    assert webhook.received.pop(1)["text"].startswith(":white_check_mark: ended Deployment/fraud")
    assert _sent(tmp_path, f"pagerduty+{webhook.url}&routing_key=R") == ""
    opened, closed = webhook.received[1:]
    assert [e["event_action"] for e in (opened, closed)] == ["trigger", "resolve"]
    assert opened["dedup_key"] == closed["dedup_key"]
    assert (opened["routing_key"], opened["payload"]["severity"]) == ("R", "critical")
    assert _sent(tmp_path, f"alertmanager+{webhook.url.partition('/hook')[0]}") == ""
    ((opened,), (closed,)) = webhook.received[3:]
    assert opened["labels"] == closed["labels"]
    assert (opened["startsAt"], closed["endsAt"]) == (ALERT["since"], ENDED)
    assert opened["endsAt"] > ENDED
    webhook.status = 403
    assert _sent(tmp_path, webhook.url).startswith("http 127.0.0.1: responded with status 403")


def test_a_mailbox_gets_one_thread(tmp_path: Path) -> None:
    """The end answers the beginning."""
    mails: list[Any] = []
    with mail_server(mails) as port:
        to = "from=tondo@example.com&to=ann@example.com&to=bob@example.com"
        assert _sent(tmp_path, f"mail+smtp://127.0.0.1:{port}?{to}") == ""
    first, last = mails
    assert (first["Subject"], last["Subject"]) == (ALERT["text"], f"Ended: {ALERT['text']}")
    assert first["References"] == last["References"]
    assert first["To"] == "ann@example.com, bob@example.com"


@pytest.mark.parametrize(
    "address", ["hooks.slack.com/x", "chat+https://a.example", "mail+http://a"]
)
def test_an_address_that_is_no_receiver_is_refused(tmp_path: Path, address: str) -> None:
    """The message has the line, and no secret of it."""
    with pytest.raises(SettingsError, match="line 3 is not a valid alert receiver"):
        _sent(tmp_path, address)
