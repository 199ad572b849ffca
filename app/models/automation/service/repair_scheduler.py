"""Looks for online views that need repair, reports them and starts the job that repairs them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from tondo.app.check_failures import Unknown
from tondo.app.data.features import Repair, find_repairs
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.alerts import NO_RESULT_YET, Alert, BackgroundCheck, CheckTiming, Finding
from tondo.app.retries import backoff_delay
from tondo.features.durations import HOUR, MINUTE, SECOND

_TIMING = CheckTiming(shortest=15 * SECOND, longest=5 * MINUTE, timeout=10 * MINUTE)


class RepairScheduler:
    """A periodic task. The search reads the stores, so it runs beside the control loop."""

    def __init__(
        self,
        platform: Platform,
        start: Callable[[], bool],
        report: Callable[[Sequence[Finding]], None],
    ) -> None:
        self._clock, self._start, self._report = platform.clock, start, report
        self.check = BackgroundCheck(partial(find_repairs, platform), platform.clock, _TIMING)
        self._attempts: dict[Repair, tuple[int, int]] = {}
        """How often each repair was started, and when it may be again (UTC µs)."""

    def __call__(self) -> bool:
        """Acts on the latest search, and returns whether a job started."""
        self.check.start()
        repairs, now = self.check.result, self._clock.now()
        if isinstance(repairs, Unknown):
            self._report([Unknown() if repairs.why == NO_RESULT_YET else repairs])
            return False
        self._report([*{each.view.name: _alert(each) for each in repairs if each.problem}.values()])
        self._attempts = {
            each: self._attempts.get(each, (0, now)) for each in repairs if each.is_automatic
        }
        if all(now < due_at for _, due_at in self._attempts.values()) or not self._start():
            return False
        # A repair can succeed without helping, as while a data center is still down.
        self._attempts = {
            each: (count + 1, now + backoff_delay(count, MINUTE, HOUR))
            for each, (count, _) in self._attempts.items()
        }
        return True


def _alert(repair: Repair) -> Alert:
    name = repair.view.name
    hint = "It is being loaded again. If this lasts, run: tondo features repair"
    if not repair.is_automatic:
        hint = (
            f"Unless another installation uses them, run: tondo features materialize {name} --full"
        )
    return Alert(
        f"FeatureView/{name}", "repair", f"the online view is wrong: {repair.problem}", hint
    )
