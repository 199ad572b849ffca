"""Replays logged requests: reproduces their predictions, and compares them with a candidate."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import ReplayMethods
    from .service.reports import summarize
    from .service.reports.sentences import describe_changes, describe_outcomes
else:
    __getattr__, __dir__ = lazy_exports(__name__)
