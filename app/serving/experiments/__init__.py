"""A/B and shadow experiments that compare versions of a served model."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .policy.arms import (
        ServedArms,
        experiment_run_id,
        find_free_offset,
        guardrail_violation,
        reserved_fraction,
        served_arms,
    )
    from .service.page import render_report_page
else:
    __getattr__, __dir__ = lazy_exports(__name__)
