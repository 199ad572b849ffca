"""Notices the views that fall behind without a command: by a stream, another tool or an apply."""

from __future__ import annotations

from functools import partial

from tondo.app.check_failures import Unknown
from tondo.app.data.features import input_sources, publish_freshness
from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.alerts import (
    NO_RESULT_YET,
    BackgroundCheck,
    CheckTiming,
    refresh,
)
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import HOUR, MINUTE, SECOND

_LAKE_TIMING = CheckTiming(shortest=5 * SECOND, longest=MINUTE, timeout=10 * MINUTE)
_EXTERNAL_TIMING = CheckTiming(shortest=10 * MINUTE, longest=HOUR, timeout=10 * MINUTE)


class FreshnessWatch:
    """A periodic task. External tables may be slow or charge for reads, so they have their own."""

    def __init__(self, platform: Platform) -> None:
        publish = partial(publish_freshness, platform, running_since=platform.clock.now())
        self._checks = (
            BackgroundCheck(
                partial(publish, lambda view: not _is_external(view)), platform.clock, _LAKE_TIMING
            ),
            BackgroundCheck(partial(publish, _is_external), platform.clock, _EXTERNAL_TIMING),
        )

    def __call__(self) -> bool:
        """Starts the measurements that are due, beside the control loop. Raises if one failed."""
        refresh(*self._checks, wait=0)
        for result in (check.result for check in self._checks):
            if isinstance(result, Unknown) and result.why != NO_RESULT_YET:
                raise Unavailable(
                    f"cannot tell whether the online views are current: {result.why}",
                    "Run: tondo doctor",
                )
        return False


def _is_external(view: FeatureView) -> bool:
    return any(source.at is not None for source in input_sources(view))
