"""Sends alerts to whom the settings name: a webhook, chats, on-call tools and mailboxes."""

from __future__ import annotations

import hmac
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from email.message import EmailMessage
from hashlib import sha256
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from smtplib import SMTP, SMTP_SSL, SMTPException
from typing import Any
from urllib.parse import SplitResult, parse_qs, unquote, urlsplit

import orjson

from tondo.app.errors import SettingsError
from tondo.app.platform.settings import AlertSettings

Data = Mapping[str, Any]
SIGNATURE = "X-Tondo-Signature"
_PATIENCE_S = 10.0
_OPEN = timedelta(days=30)
"""Without an end time, Alertmanager resolves an alert after a few minutes."""
_HINT = "Write one address a line, for example slack+https://hooks.slack.com/services/…"


@dataclass(frozen=True, slots=True)
class Receiver:
    """Where alerts go. ``name`` tells receivers apart, and has no secret."""

    name: str
    send: Callable[[Data], None]


def receivers_of(settings: AlertSettings) -> list[Receiver]:
    """All receivers. Raises SettingsError for an address that cannot be one."""
    found = []
    if settings.webhook_url:
        secret = settings.webhook_secret_file
        url = settings.webhook_url
        found.append(Receiver("webhook", lambda data: _post(url, data, secret)))
    if settings.receivers_file:
        found += _listed(Path(settings.receivers_file))
    return found


def problem_of(receiver: Receiver, data: Data) -> str:
    """Sends an alert, and returns what went wrong, or nothing."""
    try:
        receiver.send(data)
    except (OSError, HTTPException, SMTPException, ValueError) as error:
        return f"{receiver.name}: {error or type(error).__name__}"
    return ""


def _listed(file: Path) -> Iterator[Receiver]:
    try:
        lines = file.read_text().splitlines()
    except OSError as error:
        raise SettingsError(f"alerts.receivers_file: {file}: {error.strerror}", _HINT) from None
    for number, line in enumerate(lines, 1):
        if address := line.partition(" #")[0].strip():
            if address.startswith("#"):
                continue
            url = urlsplit(address)
            kind, _, scheme = url.scheme.rpartition("+")
            if kind not in _KINDS or scheme not in _SCHEMES[kind] or not url.hostname:
                raise SettingsError(
                    f"{file}, line {number} is not the address of an alert receiver", _HINT
                )
            name = f"{kind or scheme} {url.hostname}"
            place = url._replace(scheme=scheme)
            yield Receiver(name, _sender(_KINDS[kind], place))


def _sender(
    send: Callable[[SplitResult, Data], None], place: SplitResult
) -> Callable[[Data], None]:
    return lambda data: send(place, data)


def _to_slack(url: SplitResult, data: Data) -> None:
    sign = ":white_check_mark: ended" if data.get("ended") else ":rotating_light:"
    hint = f"\n{data['hint']}" if data["hint"] else ""
    _post(url.geturl(), {"text": f"{sign} {data['text']}{hint}"})


def _to_pagerduty(url: SplitResult, data: Data) -> None:
    """Takes the key of the integration from the address: ``?routing_key=…``."""
    key = parse_qs(url.query).get("routing_key", [""])[0]
    event = {
        "routing_key": key,
        "event_action": "resolve" if data.get("ended") else "trigger",
        "dedup_key": f"tondo-{data['id']}",
        "payload": {
            "summary": data["text"][:1_024],
            "source": data["resource"],
            "severity": "critical",
            "class": data["kind"],
            "custom_details": {"hint": data["hint"], "since": data["since"]},
        },
    }
    _post(url._replace(query="").geturl(), event)


def _to_alertmanager(url: SplitResult, data: Data) -> None:
    ends = data.get("ended") or (datetime.fromisoformat(data["since"]) + _OPEN).isoformat()
    labels = {"alertname": f"tondo_{data['kind']}", "resource": data["resource"], "id": data["id"]}
    about = {"summary": data["text"], "description": data["hint"]}
    times = {"startsAt": data["since"], "endsAt": ends}
    address = url._replace(path=f"{url.path.rstrip('/')}/api/v2/alerts").geturl()
    _post(address, [{"labels": labels, "annotations": about, **times}])


def _to_mailbox(url: SplitResult, data: Data) -> None:
    """Takes the addresses from ``?from=…&to=…``, and name and password from before the host."""
    people, thread = parse_qs(url.query), f"<{data['id']}@tondo>"
    mail = EmailMessage()
    mail["From"], mail["To"] = people["from"][0], ", ".join(people["to"])
    mail["Subject"] = f"{'Ended: ' if data.get('ended') else ''}{data['text']}"[:200]
    mail["References"] = thread
    mail.set_content(f"{data['text']}\n\n{data['hint']}\n\nSince {data['since']}\n")
    connect = SMTP_SSL if url.scheme == "smtps" else SMTP
    with connect(url.hostname or "", url.port or 0, timeout=_PATIENCE_S) as server:
        if url.scheme == "smtp" and (server.ehlo(), server.has_extn("starttls"))[1]:
            server.starttls()
        if url.username:
            server.login(unquote(url.username), unquote(url.password or ""))
        server.send_message(mail)


def _to_webhook(url: SplitResult, data: Data) -> None:
    _post(url.geturl(), data)


_KINDS: Mapping[str, Callable[[SplitResult, Data], None]] = {
    "": _to_webhook,
    "alertmanager": _to_alertmanager,
    "mail": _to_mailbox,
    "pagerduty": _to_pagerduty,
    "slack": _to_slack,
}
_WEB = ("http", "https")
_SCHEMES = {**dict.fromkeys(_KINDS, _WEB), "mail": ("smtp", "smtps")}


def _post(address: str, data: Any, secret_file: str = "") -> None:
    """Posts JSON. Raises ValueError for an answer that is no success."""
    body, headers = orjson.dumps(data), {"Content-Type": "application/json"}
    if secret_file:
        secret = Path(secret_file).read_bytes().strip()
        headers[SIGNATURE] = f"sha256={hmac.new(secret, body, sha256).hexdigest()}"
    url = urlsplit(address)
    connect = HTTPSConnection if url.scheme == "https" else HTTPConnection
    connection = connect(url.hostname or "", url.port, timeout=_PATIENCE_S)
    try:
        path = f"{url.path or '/'}{url.query and '?'}{url.query}"
        connection.request("POST", path, body, headers)
        status = connection.getresponse().status
    finally:
        connection.close()
    if not 200 <= status < 300:
        raise ValueError(f"it answered with status {status}")
