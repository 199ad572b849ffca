"""Looks into trained versions: importances, test rows, and comparisons on the same rows."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import InspectionMethods
    from .results import ComparedRun
    from .service.text import summarize_comparison
else:
    __getattr__, __dir__ = lazy_exports(__name__)
