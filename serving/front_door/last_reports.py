"""Waits for the proxies' final request counts before shutdown."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from tondo.features.durations import SECOND
from tondo.serving.front_door.report import Report

_MAX_REPORT_LAG = 10 * SECOND
"""A proxy is considered alive if its report lags the newest report by at most this much."""
_POLL_S = 0.05


def await_new_reports(read_reports: Callable[[], Sequence[Report]], timeout_s: float) -> bool:
    """Waits until every running proxy has reported the requests completed before this call.

    Waits for two reports per proxy, because the first may have been built before the call. Remote
    timestamps are never compared with the local clock. Returns False on timeout.
    """
    deadline = time.monotonic() + timeout_s
    reports = read_reports()
    latest_time = max((report.at for report in reports), default=0)
    report_times = {
        report.id: {report.at} for report in reports if report.at >= latest_time - _MAX_REPORT_LAG
    }
    while any(len(times) < 3 for times in report_times.values()):
        if time.monotonic() >= deadline:
            return False
        time.sleep(_POLL_S)
        for report in read_reports():
            report_times.get(report.id, set()).add(report.at)
    return True
