"""Declares that an operation or route returns data, and records who read it.

Data means entity keys, rows, feature values, predictions and model files. Definitions, states and
statistics are not data.
"""

from __future__ import annotations

import atexit
import os
from collections.abc import Callable, Iterable
from contextvars import ContextVar
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.installation.audit_log.from_nodes import create_read_counter
from tondo.app.installation.audit_log.reads import COUNTED_ACTIONS
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import current_reader
from tondo.app.operations.declaring import current_interface
from tondo.serving.reads import DataRead, ReadCounter

if TYPE_CHECKING:
    from tondo.features.definitions.plan import ServicePlan

_named_data = ContextVar[list[tuple[Platform, str, str, tuple[str, ...]]]]("tondo_named_data")
_counters: dict[Path, ReadCounter] = {}


def returns_data[**P, R](action: str) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Audits each successful call as a read of what it passes to ``name_data``.

    It goes below ``@operation`` or a route's decorator, and so covers every interface.
    """

    def declare(function: Callable[P, R]) -> Callable[P, R]:
        @wraps(function)
        def audited(*arguments: P.args, **options: P.kwargs) -> R:
            token = _named_data.set([])
            try:
                result, named = function(*arguments, **options), _named_data.get()
            finally:
                _named_data.reset(token)
            assert named, f"{function.__name__} returns data, so it must call name_data"
            for platform, subject, what, views in named:
                if subject:
                    record_read(platform, action, subject, what, views)
            return result

        audited.read_action = action  # type: ignore[attr-defined]
        return audited

    return declare


def name_data(platform: Platform, subject: str, what: str = "", views: Iterable[str] = ()) -> None:
    """Names what the current call returns: ``Kind/name``, a model, or "" if it has no data.

    Use stored names only. Anything else in a request, even its id, may identify a person.
    """
    _named_data.get().append((platform, subject, what, tuple(dict.fromkeys(views))))


def name_features(platform: Platform, plan: ServicePlan, what: str, *, is_service: bool) -> None:
    """Names a plan's views, and its feature service unless it was made for this call."""
    views = dict.fromkeys(each.view.name for each in plan.views)
    if is_service:
        name_data(platform, f"FeatureService/{plan.name}", what, views)
    else:
        first, *others = views or [""]
        name_data(platform, first and f"FeatureView/{first}", what, others)


def record_read(
    platform: Platform, action: str, subject: str, what: str = "", views: tuple[str, ...] = ()
) -> None:
    """Records a read by the current user. A repeat of a frequent read is only counted."""
    if not platform.settings.audit.reads:
        return
    if interface := current_interface.get():
        what = ", ".join(filter(None, (what, f"via {interface}")))
    home = platform.home.root
    counter = _counters.get(home) or _counters.setdefault(home, create_read_counter(platform))
    read = DataRead(current_reader(), action, subject, what, views)
    if counter.add(read, platform.clock.now()) or action not in COUNTED_ACTIONS:
        counter.flush()


@atexit.register
def flush_reads() -> None:
    """Writes the repeats that this process has counted."""
    for counter in [*_counters.values()]:
        counter.flush()


os.register_at_fork(after_in_child=_counters.clear)
