"""Service levels: request counts, availability and error budgets."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .policy.downtime import Downtime
    from .policy.service_levels import (
        RECENT_WINDOW,
        ROLLOUT_FREEZE_TIERS,
        SLO_WINDOW,
        SloCounts,
        SloWindowStats,
        budget_usage,
        format_percent,
        is_budget_exhausted,
    )
    from .results import HealthState, ServiceLevels, SloPeriod
    from .service.ledger import BUCKET_SIZE, SloLedger
    from .service.proxy_sync import (
        ProxySync,
        flush_proxy_counts,
        has_reporting_proxies,
        publish_saved_state,
        uses_proxy_counts,
    )
else:
    __getattr__, __dir__ = lazy_exports(__name__)
