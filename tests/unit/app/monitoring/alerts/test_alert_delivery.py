"""Every receiver gets every alert, in order and once, whatever happens to the others."""

from __future__ import annotations

import base64
import ipaddress
import json
import random
import ssl
import threading
from collections import defaultdict
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.support.app.installation import assert_eventually
from tests.support.loopback import answering, mail_server
from tondo.app.errors import SettingsError, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.alerts.policy.findings import Alert
from tondo.app.monitoring.alerts.service.alert_store import ActiveSilence, AlertStore
from tondo.app.monitoring.alerts.service.delivery import (
    AlertDispatcher,
    delivery_states,
    send_test_alert,
)
from tondo.features.durations import HOUR, MINUTE, SECOND
from tondo.features.testing import ManualClock

DRIFT = Alert("Monitor/watch", "drift", "amount drifted", "Run: tondo monitor check watch")
PEOPLE = "from=tondo@example.com&to=ann@example.com"


class OnCall:
    """A platform's alerts, and one HTTP server on which each path is a receiver."""

    def __init__(self, folder):
        self.file, self.clock = folder / "receivers", ManualClock()
        variables = {"TONDO_HOME": folder / "home", "TONDO_ALERTS_RECEIVERS_FILE": self.file}
        settings = load_settings(environ={name: str(path) for name, path in variables.items()})
        self.platform = Platform(settings, self.clock)
        self.book = AlertStore(self.platform.home.alerts)
        self.received, self.headers, self.down = defaultdict(list), {}, set()
        self.url = ""
        self.restart()

    def answer(self, method, path, headers, body):
        message = json.loads(body)
        name = message.get("routing_key", path) if isinstance(message, dict) else path
        if name in self.down:
            return 503, b""
        self.received[name].append(message)
        self.headers[name] = headers
        return 200, b""

    def list_receivers(self, *lines):
        self.file.write_text("\n".join(lines).replace("URL", self.url))

    def restart(self):
        self.delivery = AlertDispatcher(self.platform)

    def step(self, *alerts, after=20 * SECOND):
        self.clock.advance(after)
        self.book.note(alerts, self.clock.now(), deliver=True)
        self.delivery.start()
        self.delivery.wait()

    def states(self):
        return list(delivery_states(self.platform.home, *self.book.read(self.clock.now())).values())

    def heard(self, name):
        """The resource of each message, and whether it says that the alert has ended."""
        messages = self.received[name]
        if name.startswith("/slack"):
            texts = [message["text"] for message in messages]
            return [(text.split(": ")[-2].split()[-1], "ended" in text) for text in texts]
        if name.startswith("pager"):
            return [(m["payload"]["source"], m["event_action"] == "resolve") for m in messages]
        return [(message["resource"], "ended" in message) for message in messages]


@pytest.fixture
def on_call(tmp_path):
    made = OnCall(tmp_path)
    with answering(made.answer) as made.url:
        yield made


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.thorough
def test_each_receiver_hears_each_change_once_despite_outages_and_restarts(on_call, seed):
    """Receivers share a host. One that is up is never behind because another is down."""
    names = ["/slack/a", "/slack/b", "pager1", "pager2", "/hook"]
    on_call.list_receivers(
        "slack+URL/slack/a",
        "slack+URL/slack/b",
        "pagerduty+URL/v2/enqueue?routing_key=pager1",
        "pagerduty+URL/v2/enqueue?routing_key=pager2",
        "URL/hook",
    )
    chance, is_open, expected = random.Random(seed), set(), defaultdict(list)
    reliable = names[seed]

    def by_resource(name):
        changes = defaultdict(list)
        for resource, has_ended in on_call.heard(name):
            changes[resource].append(has_ended)
        return changes

    for _ in range(12):
        resource = f"Monitor/m{chance.randrange(3)}"
        expected[resource].append(resource in is_open)
        is_open ^= {resource}
        on_call.down = {name for name in names if name != reliable and chance.random() < 0.4}
        if chance.random() < 0.3:
            on_call.restart()
        alerts = [Alert(each, "drift", "it drifted") for each in is_open]
        on_call.step(*alerts)
        assert by_resource(reliable) == expected
    on_call.down = set()
    on_call.step(*alerts, after=5 * MINUTE)
    assert all(by_resource(name) == expected for name in names)
    assert set(on_call.states()) == {"delivered"}


def test_a_receiver_that_hangs_delays_no_other(on_call):
    """The alert counts as delivered only once both have it."""
    release = threading.Event()
    with answering(lambda *request: (release.wait(30) and 200, b"")) as slow:
        on_call.list_receivers(slow, "URL/hook")
        on_call.book.note([DRIFT], on_call.clock.now(), deliver=True)
        on_call.delivery.start()
        assert_eventually(lambda: on_call.heard("/hook"), 8, "the second receiver has the alert")
        assert on_call.states() == ["waiting"]
        release.set()
        on_call.delivery.wait()
    assert on_call.states() == ["delivered"]


def test_a_new_receiver_gets_the_open_alerts(on_call):
    """It does not get those that have ended, and the others get nothing twice."""
    on_call.list_receivers("URL/first")
    on_call.step(DRIFT, Alert("Monitor/past", "drift", "it drifted"))
    on_call.step(DRIFT)
    on_call.list_receivers("URL/first", "URL/second")
    on_call.step(DRIFT)
    assert on_call.heard("/second") == [("Monitor/watch", False)]
    assert len(on_call.heard("/first")) == 3


def test_nothing_is_lost_while_the_file_is_missing(on_call):
    """Editors and configuration tools replace files, so one can be gone for a moment."""
    on_call.list_receivers("URL/hook")
    on_call.step(DRIFT)
    on_call.file.unlink()
    on_call.restart()
    on_call.step()
    assert "No such file" in on_call.states()[0]
    on_call.list_receivers("URL/hook")
    on_call.step()
    assert on_call.heard("/hook") == [("Monitor/watch", False), ("Monitor/watch", True)]
    assert on_call.states() == ["delivered"]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("hooks.example.com/secret", "is not a valid alert receiver"),
        ("http://127.0.0.1:secret/", "is not a valid alert receiver"),
        ("pagerduty+URL/secret", "needs routing_key="),
        ("mail+smtp://ann:secret@127.0.0.1?to=a@example.com", "needs from="),
    ],
)
def test_a_bad_line_is_reported_and_the_others_still_work(on_call, line, error):
    """The report has the number of the line, but none of its secrets."""
    on_call.list_receivers("\ufeff# saved by Notepad\r", line, "URL/hook\t# on call")
    on_call.step(DRIFT)
    assert len(on_call.heard("/hook")) == 1
    (state,) = on_call.states()
    assert f"line 2 {error}" in state
    assert "secret" not in state.partition("line 2")[2]
    with pytest.raises(SettingsError, match=f"line 2 {error}"):
        send_test_alert(on_call.platform.clock, on_call.platform.settings)


def test_an_alert_that_ends_before_it_is_queued_is_opened_first(on_call):
    """PagerDuty would ignore a resolution alone."""
    on_call.list_receivers("pagerduty+URL?routing_key=pager")
    on_call.book.note([DRIFT], on_call.clock.now(), deliver=True)
    on_call.step()
    assert on_call.heard("pager") == [("Monitor/watch", False), ("Monitor/watch", True)]


def test_a_notice_reaches_people_as_news(on_call):
    """It has ended from the start, so it must not be sent as a resolution."""
    on_call.list_receivers("pagerduty+URL?routing_key=pager", "URL/hook", "alertmanager+URL")
    on_call.book.tell(
        Alert("Rule/watch", "rule", "a new champion"), on_call.clock.now(), deliver=True
    )
    on_call.step()
    assert on_call.heard("pager") == [("Rule/watch", False)]
    assert [message["notice"] for message in on_call.received["/hook"]] == [True]
    (((alert,),)) = on_call.received["/api/v2/alerts"]
    assert datetime.fromisoformat(alert["endsAt"]) > datetime.now(UTC)


def test_alertmanager_is_reminded_of_open_alerts_every_minute(on_call):
    """It forgets them when it restarts. Silenced and ended ones are not repeated."""
    on_call.list_receivers("alertmanager+URL")
    posts = on_call.received["/api/v2/alerts"]
    on_call.step()
    on_call.step(DRIFT)
    for _ in range(9):
        on_call.step(DRIFT)
    assert posts == posts[:1] * 4
    on_call.book.silence(DRIFT.resource, ActiveSilence(on_call.clock.now() + HOUR))
    on_call.step(DRIFT, after=MINUTE)
    assert len(posts) == 4
    on_call.step(after=HOUR)
    on_call.step(after=HOUR)
    assert len(posts) == 5
    assert posts[4][0]["endsAt"] < posts[0][0]["endsAt"]


def test_slack_gets_escaped_text(on_call):
    """Otherwise a type would vanish, and a name could notify the whole channel."""
    on_call.list_receivers("slack+URL/slack")
    on_call.step(Alert("Source/a", "drift", "list<int> & <!channel>"))
    assert on_call.received["/slack"][0]["text"].endswith("list&lt;int&gt; &amp; &lt;!channel&gt;")


def test_the_user_and_password_of_an_address_are_sent(on_call):
    """They are percent-decoded, and sent as basic authentication."""
    on_call.list_receivers(on_call.url.replace("//", "//ann:p%40ss@") + "/hook")
    on_call.step(DRIFT)
    credentials = base64.b64encode(b"ann:p@ss").decode()
    assert on_call.headers["/hook"]["Authorization"] == f"Basic {credentials}"


def test_the_proxy_is_used_except_for_loopback(on_call, monkeypatch):
    """A proxy gets the whole URL as the path of the request."""
    monkeypatch.setenv("http_proxy", on_call.url)
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    on_call.list_receivers("http://hooks.invalid/hook", "URL/local")
    on_call.step(DRIFT)
    assert set(on_call.received) == {"http://hooks.invalid/hook", "/local"}


def self_signed(folder, address):
    """A server's TLS context, and the file with its certificate."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "mail")])
    addresses = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address))])
    day = timedelta(days=1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
    certificate = builder.add_extension(addresses, critical=False).sign(key, hashes.SHA256())
    pem, file = serialization.Encoding.PEM, folder / "mail.pem"
    unencrypted = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    file.write_bytes(certificate.public_bytes(pem) + key.private_bytes(pem, *unencrypted))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(file)
    return context, file


@pytest.mark.parametrize("scheme", ["smtp", "smtps"])
@pytest.mark.parametrize("certificate", ["valid", "untrusted", "for another host"])
def test_a_password_goes_only_to_a_verified_server(
    on_call, tmp_path, monkeypatch, scheme, certificate
):
    """Both the authority and the host name are checked."""
    address = "127.0.0.2" if certificate == "for another host" else "127.0.0.1"
    tls, file = self_signed(tmp_path, address)
    if certificate != "untrusted":
        monkeypatch.setenv("SSL_CERT_FILE", str(file))
    mails, commands = [], []
    with mail_server(mails, commands, tls, starttls=scheme == "smtp") as port:
        on_call.list_receivers(f"mail+{scheme}://ann:secret@127.0.0.1:{port}?{PEOPLE}")
        on_call.step(DRIFT)
    is_valid = certificate == "valid"
    assert any(command.startswith(b"AUTH") for command in commands) == is_valid
    assert len(mails) == is_valid
    assert ("certificate verify failed" in on_call.states()[0]) != is_valid


def test_a_password_is_never_sent_in_the_clear(on_call):
    """A server without STARTTLS gets neither the password nor the mail."""
    mails, commands = [], []
    with mail_server(mails, commands) as port:
        on_call.list_receivers(f"mail+smtp://ann:secret@127.0.0.1:{port}?{PEOPLE}")
        on_call.step(DRIFT)
    assert [command[:4].upper() for command in commands] == [b"EHLO", b"QUIT"]
    assert "does not offer STARTTLS" in on_call.states()[0]


def test_mail_keeps_plus_signs_line_breaks_and_accents(on_call):
    """An unknown recipient is reported, and the others do not get the mail again."""
    mails, commands = [], []
    alert = Alert("Source/a", "drift", "größe failed:\nBcc: eve@example.com")
    with mail_server(mails, commands) as port:
        people = "from=tondo@example.com&to=oncall+ml@example.com&to=nobody@example.com"
        on_call.list_receivers(f"mail+smtp://127.0.0.1:{port}?{people}")
        on_call.step(alert)
        on_call.step(alert, after=HOUR)
    (mail,) = mails
    recipients = [command[8:] for command in commands if command.upper().startswith(b"RCPT")]
    assert recipients == [b"<oncall+ml@example.com>", b"<nobody@example.com>"]
    assert mail["Subject"] == "Source/a: größe failed: Bcc: eve@example.com"
    assert "größe failed:" in mail.get_content()
    assert mail["Date"]
    assert mail["Message-ID"]
    assert on_call.states() == [
        "rejected: mail 127.0.0.1: the mail server refused nobody@example.com"
    ]


@pytest.mark.sampled
@pytest.mark.parametrize("refused", ["nobody", "busy"])
def test_a_refused_recipient_does_not_keep_the_end_from_the_others(on_call, refused):
    """This holds for tests and real alerts, and for permanent and temporary refusals."""
    mails = []
    with mail_server(mails) as port:
        on_call.list_receivers(f"mail+smtp://127.0.0.1:{port}?{PEOPLE}&to={refused}@example.com")
        with pytest.raises(Unavailable, match=f"refused {refused}@"):
            send_test_alert(on_call.platform.clock, on_call.platform.settings)
        assert ["Ended:" in mail["Subject"] for mail in mails] == [False, True]
        on_call.step(DRIFT)
        for _ in range(8):
            on_call.step(after=HOUR)
    assert mails[-1]["Subject"] == "Ended: Monitor/watch: amount drifted"
