"""Backtests: the command, the Python API and the reports. ``runs`` executes them."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import BacktestMethods
    from .service.reports import summarize
else:
    __getattr__, __dir__ = lazy_exports(__name__)
