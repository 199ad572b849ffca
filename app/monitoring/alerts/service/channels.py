"""Sends alerts to webhooks, Slack, PagerDuty, Alertmanager and email."""

from __future__ import annotations

import hmac
import ssl
from collections import defaultdict
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from email.message import EmailMessage
from email.utils import format_datetime, make_msgid
from hashlib import sha256
from html import escape
from pathlib import Path
from smtplib import SMTP, SMTP_SSL
from typing import Any
from urllib.parse import SplitResult, unquote

import orjson

from tondo.app.access.private_urls import is_loopback_url
from tondo.app.monitoring.alerts.results import AlertMessage

SIGNATURE_HEADER = "X-Tondo-Signature"
_TIMEOUT_S = 10.0
_NON_RETRYABLE_STATUSES = (400, 413, 422)
"""Status codes for an invalid message. Retrying it would block later messages forever."""
_OPEN_ALERT_TTL = timedelta(days=3650)
"""A far-future expiry, so that Alertmanager does not auto-resolve alerts while Tondo is down."""
_NOTICE_TTL = timedelta(hours=1)
"""How long a notice stays active. Alertmanager does not route alerts that have already ended."""


class DeliveryError(Exception):
    """Raised when an alert cannot be delivered to a receiver."""


class Rejected(DeliveryError):
    """A permanent delivery failure, which is not retried."""


class PartlyDelivered(DeliveryError):
    """Delivery succeeded for some recipients and failed temporarily for others."""


def parse_query_params(url: SplitResult) -> Mapping[str, list[str]]:
    """Parses a URL's query string, preserving plus signs as in ``oncall+ml@example.com``."""
    values = defaultdict[str, list[str]](list)
    for name, _, value in (part.partition("=") for part in url.query.split("&")):
        if value:
            values[name].append(unquote(value))
    return dict(values)


def to_webhook(url: SplitResult, alert: AlertMessage, secret_file: str = "") -> None:
    """Posts the alert as JSON, signed if a secret is configured."""
    headers = {}
    if secret_file:
        secret = Path(secret_file).read_bytes().strip()
        headers[SIGNATURE_HEADER] = (
            f"sha256={hmac.new(secret, orjson.dumps(alert), sha256).hexdigest()}"
        )
    _post_json(url, alert, headers)


def send_to_slack(url: SplitResult, alert: AlertMessage) -> None:
    """Posts the alert to a Slack incoming webhook."""
    prefix = ":white_check_mark: ended" if _is_resolved(alert) else ":rotating_light:"
    hint = f"\n{alert['hint']}" if alert["hint"] else ""
    _post_json(url, {"text": escape(f"{prefix} {alert['text']}{hint}", quote=False)})


def send_to_pagerduty(url: SplitResult, alert: AlertMessage) -> None:
    """Posts the alert to the PagerDuty Events API, using the URL's ``routing_key``."""
    event = {
        "routing_key": parse_query_params(url)["routing_key"][0],
        "event_action": "resolve" if _is_resolved(alert) else "trigger",
        "dedup_key": f"tondo-{alert['id']}",
        "payload": {
            "summary": alert["text"][:1_024],
            "source": alert["resource"],
            "severity": "critical",
            "class": alert["kind"],
            "custom_details": {"hint": alert["hint"], "since": alert["since"]},
        },
    }
    _post_json(url._replace(query=""), event)


def send_to_alertmanager(url: SplitResult, *alerts: AlertMessage) -> None:
    """Posts alerts to Alertmanager in a single request."""
    api_url = url._replace(
        path=f"{url.path.rstrip('/').removesuffix('/api/v2/alerts')}/api/v2/alerts"
    )
    _post_json(api_url, [_alertmanager_payload(alert) for alert in alerts])


def _alertmanager_payload(alert: AlertMessage) -> dict[str, Any]:
    if _is_resolved(alert):
        end = alert["ended"]
    elif alert.get("notice"):
        end = (datetime.now(UTC) + _NOTICE_TTL).isoformat()
    else:
        end = (datetime.fromisoformat(alert["since"]) + _OPEN_ALERT_TTL).isoformat()
    name = f"tondo_{alert['kind']}"
    return {
        "labels": {"alertname": name, "resource": alert["resource"], "id": alert["id"]},
        "annotations": {"summary": alert["text"], "description": alert["hint"]},
        "startsAt": alert["since"],
        "endsAt": end,
    }


def send_email(url: SplitResult, alert: AlertMessage) -> None:
    """Emails the alert using ``?from=…&to=…``. A password is sent only over verified TLS."""
    host, port, ssl_context = url.hostname or "", url.port or 0, ssl.create_default_context()
    if url.scheme == "smtps":
        server: SMTP = SMTP_SSL(host, port, timeout=_TIMEOUT_S, context=ssl_context)
    else:
        server = SMTP(host, port, timeout=_TIMEOUT_S)
    with server:
        server.ehlo_or_helo_if_needed()
        if url.scheme == "smtp" and server.has_extn("starttls"):
            server.starttls(context=ssl_context)
        elif url.scheme == "smtp" and url.username:
            raise DeliveryError(
                "the server does not offer STARTTLS, so the password was not sent; "
                "use mail+smtps://, or remove the user and password"
            )
        if url.username:
            server.login(unquote(url.username), unquote(url.password or ""))
        rejected_recipients = server.send_message(_build_email(parse_query_params(url), alert))
    if rejected_recipients:
        # The other recipients have the mail, and would get it again with every retry.
        is_permanent = all(code >= 500 for code, _ in rejected_recipients.values())
        error = Rejected if is_permanent else PartlyDelivered
        raise error(f"the mail server refused {', '.join(rejected_recipients)}")


def _build_email(addresses: Mapping[str, list[str]], alert: AlertMessage) -> EmailMessage:
    subject = f"{'Ended: ' if _is_resolved(alert) else ''}{alert['text']}"
    mail = EmailMessage()
    mail["From"], mail["To"] = addresses["from"][0], ", ".join(addresses["to"])
    mail["Subject"] = " ".join(subject.split())[:200]
    mail["Date"] = format_datetime(datetime.now(UTC))
    mail["Message-ID"] = make_msgid(domain="tondo")
    mail["References"] = f"<{alert['id']}@tondo>"
    body = f"{alert['text']}\n\n{alert['hint']}\n\nSince {alert['since']}\n"
    mail.set_content(body, cte=None if body.isascii() else "quoted-printable")
    return mail


def _is_resolved(alert: AlertMessage) -> bool:
    """Returns whether an alert is resolved. One-time notices always count as firing."""
    return bool(alert.get("ended")) and not alert.get("notice")


def _post_json(url: SplitResult, body: Any, headers: Mapping[str, str] | None = None) -> None:
    """Posts JSON, using the URL's credentials and any configured HTTP proxy."""
    import httpx

    with httpx.stream(
        "POST",
        url.geturl(),
        content=orjson.dumps(body),
        headers={"Content-Type": "application/json", **(headers or {})},
        timeout=_TIMEOUT_S,
        trust_env=not is_loopback_url(url.geturl()),  # a proxy cannot reach this machine's loopback
        verify=ssl.create_default_context(),  # the system's CA certificates, as for mail
    ) as response:
        if not response.is_success:
            error = Rejected if response.status_code in _NON_RETRYABLE_STATUSES else DeliveryError
            raise error(f"responded with status {response.status_code}")
