"""Loads the alert receivers from the settings and the receivers file."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from hashlib import sha256
from pathlib import Path
from urllib.parse import SplitResult, urlsplit

from tondo.app.errors import SettingsError
from tondo.app.installation.settings import AlertSettings
from tondo.app.monitoring.alerts.results import AlertMessage
from tondo.app.monitoring.alerts.service import channels
from tondo.app.monitoring.alerts.service.channels import DeliveryError

UNREADABLE_FILE_KEY = "unreadable"
"""The key of the placeholder receiver used when the receivers file is unreadable."""
_RECEIVERS_FILE_HINT = "List one URL per line, for example slack+https://hooks.slack.com/services/…"
_SENDERS_BY_KIND: Mapping[str, Callable[[SplitResult, AlertMessage], None]] = {
    "": channels.to_webhook,
    "alertmanager": channels.send_to_alertmanager,
    "mail": channels.send_email,
    "pagerduty": channels.send_to_pagerduty,
    "slack": channels.send_to_slack,
}
_SCHEMES_BY_KIND = {**dict.fromkeys(_SENDERS_BY_KIND, ("http", "https")), "mail": ("smtp", "smtps")}
_REQUIRED_PARAMS = {"mail": ("from", "to"), "pagerduty": ("routing_key",)}


@dataclass(frozen=True, slots=True)
class AlertReceiver:
    """A destination for alerts.

    ``key`` is a stable identifier and ``name`` is the display name. Neither contains secrets.
    ``repeat`` resends open alerts to receivers that do not persist them. ``error`` is set if the
    URL is invalid.
    """

    key: str
    name: str
    send: Callable[[AlertMessage], None]
    repeat: Callable[[Sequence[AlertMessage]], None] | None = None
    error: str = ""


def read_receivers(settings: AlertSettings) -> list[AlertReceiver]:
    """Returns all configured receivers. Invalid URLs are only reported at delivery time."""
    receivers = []
    if settings.webhook_url:
        receiver = _create_receiver(settings.webhook_url, "alerts.webhook_url", settings)
        receivers.append(replace(receiver, name="webhook"))
    if settings.receivers_file:
        receivers += _read_receivers_file(Path(settings.receivers_file), settings)
    return list({receiver.key: receiver for receiver in receivers}.values())


def load_valid_receivers(settings: AlertSettings) -> list[AlertReceiver]:
    """Returns all receivers. Raises SettingsError if any URL is invalid."""
    receivers = read_receivers(settings)
    if errors := [receiver.error for receiver in receivers if receiver.error]:
        raise SettingsError("; ".join(errors), _RECEIVERS_FILE_HINT)
    return receivers


def try_send(receiver: AlertReceiver, alert: AlertMessage) -> str:
    """Sends an alert. Returns the error message, or "" on success."""
    try:
        receiver.send(alert)
    except Exception as error:
        return describe_failure(receiver, error)
    return ""


def describe_failure(receiver: AlertReceiver, error: Exception) -> str:
    """Returns a one-line description of a failed delivery."""
    return f"{receiver.name}: {' '.join(str(error).split()) or type(error).__name__}"


def _read_receivers_file(file: Path, settings: AlertSettings) -> list[AlertReceiver]:
    try:
        lines = file.read_text(encoding="utf-8-sig").splitlines()
    except (OSError, UnicodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "the file is not UTF-8 text"
        return [_invalid_receiver(UNREADABLE_FILE_KEY, f"alerts.receivers_file: {file}: {reason}")]
    receivers_by_line = {
        line_number: _create_receiver(address, f"{file}, line {line_number}", settings)
        for line_number, line in enumerate(lines, 1)
        if (address := f" {line.expandtabs()}".partition(" #")[0].strip())
    }
    name_counts = Counter(receiver.name for receiver in receivers_by_line.values())
    return [
        replace(entry, name=f"{entry.name} (line {line_number})")
        if name_counts[entry.name] > 1
        else entry
        for line_number, entry in receivers_by_line.items()
    ]


def _create_receiver(address: str, origin: str, settings: AlertSettings) -> AlertReceiver:
    key = sha256(address.encode()).hexdigest()[:16]
    try:
        kind, url = _parse_address(address)
    except ValueError:
        return _invalid_receiver(key, f"{origin} is not a valid alert receiver URL")
    if missing_names := [
        n for n in _REQUIRED_PARAMS.get(kind, ()) if n not in channels.parse_query_params(url)
    ]:
        missing_params = "&".join(f"{name}=…" for name in missing_names)
        return _invalid_receiver(key, f"{origin} needs {missing_params} in its query string")
    name = f"{kind or url.scheme} {url.hostname}"
    if not kind:
        secret_file = settings.webhook_secret_file
        return AlertReceiver(key, name, partial(channels.to_webhook, url, secret_file=secret_file))
    receiver = AlertReceiver(key, name, partial(_SENDERS_BY_KIND[kind], url))
    if kind == "alertmanager":
        return replace(receiver, repeat=lambda alerts: channels.send_to_alertmanager(url, *alerts))
    return receiver


def _parse_address(address: str) -> tuple[str, SplitResult]:
    """Splits ``slack+https://…`` into the kind and the URL. Raises ValueError."""
    url = urlsplit(address)
    kind, _, scheme = url.scheme.rpartition("+")
    is_supported = scheme in _SCHEMES_BY_KIND.get(kind, ())
    if not is_supported or not url.hostname or url.port == 0:  # reading a bad port raises too
        raise ValueError(kind)
    return kind, url._replace(scheme=scheme)


def _invalid_receiver(key: str, error: str) -> AlertReceiver:
    def fail(_: AlertMessage) -> None:
        raise DeliveryError(error)

    return AlertReceiver(key, "invalid receiver", fail, error=error)
