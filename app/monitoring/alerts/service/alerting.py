"""Runs the alert checks in the control loop, then records and delivers their alerts."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, cast

from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.platform_parts import PLATFORM_COMPONENTS, REGION
from tondo.app.catalog.run_phases import ACTIVE_PHASES
from tondo.app.catalog.store import Catalog
from tondo.app.check_failures import Unknown, to_inconclusive_check
from tondo.app.control.client import control
from tondo.app.errors import TondoError
from tondo.app.installation.current_user import whoami
from tondo.app.installation.home import Home
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.monitoring.alerts.policy.deployments import not_serving_alerts, rollout_alerts
from tondo.app.monitoring.alerts.policy.findings import (
    REOPEN_WINDOWS,
    Alert,
    Finding,
    budget_alerts,
    drift_alerts,
)
from tondo.app.monitoring.alerts.policy.language_models import language_model_alerts
from tondo.app.monitoring.alerts.policy.outages import (
    ComponentProblems,
    component_findings,
    stream_findings,
    streaming_sources,
)
from tondo.app.monitoring.alerts.results import ListedAlert
from tondo.app.monitoring.alerts.service.alert_store import ActiveSilence, AlertStore, StoredAlert
from tondo.app.monitoring.alerts.service.automation_alerts import (
    job_alerts,
    refresh_alerts,
    training_alerts,
    waiting_alerts,
)
from tondo.app.monitoring.alerts.service.background_check import (
    BackgroundCheck,
    CheckTiming,
    refresh,
)
from tondo.app.monitoring.alerts.service.check_ledger import CheckLedger
from tondo.app.monitoring.alerts.service.data_alerts import skew_alerts, staleness_alerts
from tondo.app.monitoring.alerts.service.delivery import (
    AlertDispatcher,
    alert_payload,
    delivery_states,
)
from tondo.app.monitoring.alerts.service.expected_data import expectation_alerts
from tondo.app.monitoring.alerts.service.fallback_alerts import FallbackCheck
from tondo.app.monitoring.alerts.service.follower_alerts import follower_alerts
from tondo.app.monitoring.slo import RECENT_WINDOW, SLO_WINDOW, SloLedger
from tondo.app.times import format_time
from tondo.features.durations import MINUTE, SECOND
from tondo.features.system.clock import Clock

AlertCheck = Callable[[], Iterable[Finding]]
_ALERT_KINDS_BY_CHECK: Mapping[str, tuple[str, ...]] = {"budget": ("budget", "late", "spent")}
"""Maps a check to the alert kinds it can raise. The default kind is the check's name."""
_DATA_CHECK_TIMING = CheckTiming(shortest=30 * SECOND, longest=5 * MINUTE, timeout=10 * MINUTE)
_log = logging.getLogger("tondo.control")


class Alerting:
    """Runs the alert checks and records their alerts for background delivery.

    An alert is resolved only when its check passes or its resource is deleted. An inconclusive
    check leaves existing alerts open. A check that stays inconclusive triggers a separate alert.
    """

    def __init__(self, platform: MetadataAndLake, catalog: Catalog) -> None:
        self._settings = platform.settings.alerts
        self._clock = platform.clock
        self._started_at = platform.clock.now()
        self._catalog = catalog
        self._home = platform.home
        self._slo_ledger = SloLedger(platform.home.levels)
        self._alert_store = AlertStore(platform.home.alerts)
        self._check_ledger = CheckLedger(platform.home.alert_checks, self._resource_exists)
        # These read the lake or query the replicas, which the control loop must not wait for.
        slow_checks: dict[str, AlertCheck] = {
            "data": partial(expectation_alerts, platform),
            "skew": partial(skew_alerts, platform),
            "stale": partial(staleness_alerts, platform),
            "fallback": FallbackCheck(platform),
        }
        self._background_checks = {
            name: BackgroundCheck(partial(_run_check, check), self._clock, _DATA_CHECK_TIMING)
            for name, check in slow_checks.items()
        }
        self.delivery = AlertDispatcher(platform)

    def __call__(self) -> None:
        """Runs the model and data checks, and records their alerts."""
        now, catalog = self._clock.now(), self._catalog
        refresh(*self._background_checks.values())
        checks: dict[str, AlertCheck] = {
            "drift": lambda: drift_alerts(catalog.list("Monitor")),
            "rollout": lambda: rollout_alerts(catalog.list("Deployment")),
            "unserved": partial(self._check_serving, now),
            "budget": partial(self._check_budgets, now),
            "training": partial(training_alerts, catalog, now),
            "materialization": partial(refresh_alerts, catalog, "materialization", now),
            "derivation": partial(refresh_alerts, catalog, "derivation", now),
            "prediction": partial(refresh_alerts, catalog, "prediction", now),
            "step": partial(refresh_alerts, catalog, "step", now),
            "waiting": partial(waiting_alerts, catalog, now),
            "language": lambda: language_model_alerts(catalog.list("Adapter", "LanguageModel")),
            "follower": partial(follower_alerts, self._home, self._started_at, now),
            "region": list,  # these checks run only in the primary region
            "job": partial(job_alerts, self._home),
            **{name: partial(self._latest_findings, name) for name in self._background_checks},
        }
        self._record_findings({name: _run_check_safely(check) for name, check in checks.items()})
        self._check_ledger.save(checked_at=now)

    def record_outages(self, find_problems: Callable[[], ComponentProblems]) -> None:
        """Records which platform components are down."""
        problems = find_problems()

        def check_streams() -> Iterable[Finding]:
            # Reading thousands of sources every few seconds would take time from other work.
            sources = self._catalog.resources("Source") if problems.streams else ()
            return stream_findings(problems, streaming_sources(sources))

        findings_by_kind = {
            str(kind): findings for kind, findings in component_findings(problems).items()
        }
        self._record_findings({**findings_by_kind, "stream": _run_check_safely(check_streams)})
        self._check_ledger.save()

    def record_repairs(self, findings: Sequence[Finding]) -> None:
        """Records which online views need repair."""
        self._record_findings({"repair": findings})

    def record_fenced(self, error: TondoError) -> None:
        """Records that this region may not write. The next regular check resolves the alert."""
        self._record_findings({"region": [Alert(REGION, "region", error.what, error.hint)]})

    def record_task_outcome(self, name: str, error: Exception | None) -> None:
        """Records a background task's outcome. Persistent failures raise an alert."""
        self._check_ledger.update(
            name, [to_inconclusive_check(error)] if error else [], self._clock.now()
        )

    def _check_serving(self, now: int) -> Iterable[Finding]:
        training_families = {
            run.resource.spec["model"] for run in self._catalog.list_by_phase("Run", *ACTIVE_PHASES)
        }
        return not_serving_alerts(
            self._catalog.list("Deployment"), training_families, self._started_at, now
        )

    def _check_budgets(self, now: int) -> Iterable[Finding]:
        hourly_counts, monthly_counts = (
            self._slo_ledger.recent_counts(RECENT_WINDOW, now),
            self._slo_ledger.recent_counts(SLO_WINDOW, now),
        )
        stored_resources = self._catalog.list("Chain", "Deployment", "Project")
        return budget_alerts(
            stored_resources,
            hourly_counts,
            monthly_counts,
            self._slo_ledger.coverage(now).estimates,
        )

    def _latest_findings(self, name: str) -> Iterable[Finding]:
        """Returns a background check's latest findings, omitting deleted resources."""
        result = self._background_checks[name].result
        if isinstance(result, Unknown):
            return [result]
        return [finding for finding in result if self._resource_exists(finding.resource)]

    def _record_findings(self, findings: Mapping[str, Sequence[Finding]]) -> None:
        """Opens and resolves alerts based on ``findings``, which is keyed by check name."""
        now, has_receiver = self._clock.now(), self._settings.has_receiver
        alerts, unchecked_resources = list[Alert](), dict[str, set[str]]()
        for check, results in findings.items():
            alerts += [finding for finding in results if isinstance(finding, Alert)]
            inconclusive_findings = [finding for finding in results if isinstance(finding, Unknown)]
            self._check_ledger.update(check, inconclusive_findings, now)
            for kind in _ALERT_KINDS_BY_CHECK.get(check, (check,)):
                unchecked_resources[kind] = {finding.resource for finding in inconclusive_findings}
        alerts += [
            *self._inconclusive_alerts(unchecked_resources, alerts, now),
            *self._check_ledger.alerts(),
        ]
        self._alert_store.note(
            alerts, now, deliver=has_receiver, kinds=[*unchecked_resources, "check"]
        )
        if has_receiver:
            self.delivery.start()

    def _inconclusive_alerts(
        self, unchecked_resources: Mapping[str, set[str]], firing_alerts: Sequence[Alert], now: int
    ) -> list[Alert]:
        """Returns the open alerts whose check was inconclusive.

        ``unchecked_resources`` maps each alert kind to the resources that could not be checked.
        """
        if not any(unchecked_resources.values()):
            return []
        firing_keys = {(alert.resource, str(alert.kind)) for alert in firing_alerts}
        return [
            _as_alert(record)
            for record in self._alert_store.read(now)[0]
            if record.ended is None
            and unchecked_resources.get(record.kind, set()) & {"", record.resource}
            and (record.resource, record.kind) not in firing_keys
            and self._resource_exists(record.resource)
        ]

    def _resource_exists(self, address: str) -> bool:
        """Returns whether a resource exists. Defaults to True if the catalog is unavailable."""
        kind, _, name = address.partition("/")
        try:
            return address in PLATFORM_COMPONENTS or self._catalog.find(kind, name) is not None
        except Exception:
            return True


def _run_check(check: AlertCheck) -> list[Finding]:
    return list(check())


def _run_check_safely(check: AlertCheck) -> list[Finding]:
    """Runs a check, catching any error so that the other checks still run."""
    try:
        return _run_check(check)
    except Exception as error:
        _log.warning("an alert check failed", exc_info=error)
        return [to_inconclusive_check(error)]


def _as_alert(record: StoredAlert) -> Alert:
    kind, reopen_window = cast(Any, record.kind), REOPEN_WINDOWS.get(record.kind, 0)
    return Alert(record.resource, kind, record.text, record.hint, record.version, reopen_window)


def list_alerts(home: Home, clock: Clock) -> list[ListedAlert]:
    """Returns the alerts from the last 30 days with their delivery state, newest first."""
    alerts, silences = AlertStore(home.alerts).read(clock.now())
    states = delivery_states(home, alerts, silences)
    return [
        {
            **alert_payload(alert),
            "text": alert.text,
            "ended": None if alert.ended is None else format_time(alert.ended),
            "delivery": states[alert.id],
        }
        for alert in alerts
    ]


def silence_alerts(platform: MetadataAndLake, resource: str, duration: int, reason: str) -> str:
    """Silences a resource's alerts for ``duration`` µs and returns the expiry time.

    Raises NotFound if the resource does not exist.
    """
    if resource not in PLATFORM_COMPONENTS:
        kind, _, name = resource.partition("/")
        with platform.catalog() as catalog:
            resource = catalog.get(parse_kind(kind), name).resource.address
    expires_at = platform.clock.now() + duration
    expiry = format_time(expires_at)
    AlertStore(platform.home.alerts).silence(resource, ActiveSilence(expires_at, reason, whoami()))
    kind, _, name = resource.partition("/")
    audit_entry = {
        "kind": kind,
        "name": name,
        "action": "order",
        "what": f"alerts silenced until {expiry}" if duration else "alerts resumed",
        "actor": whoami(),
        "reason": reason,
    }
    with control(platform, "tondo alerts silence") as control_service:
        control_service.ask("note", audit_entry)
    return expiry
