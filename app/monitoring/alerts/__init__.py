"""Alerts: checks, history, silences, and delivery to receivers."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .operations import alerts
    from .policy.findings import NO_RESULT_YET, Alert, Finding
    from .service.alert_store import AlertStore, StoredAlert
    from .service.alerting import Alerting
    from .service.background_check import BackgroundCheck, CheckTiming, refresh
    from .service.outages import OutageDetector
    from .service.unchecked import coverage_gaps
else:
    __getattr__, __dir__ = lazy_exports(__name__)
