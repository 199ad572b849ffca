"""Per-project quotas for resource counts, data volume and training time."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .policy.data import IncomingData
    from .policy.replicas import check_replica_quotas, replica_quota_warnings, replica_usage
    from .policy.resources import check_limits, check_tiers, over_limit_warnings
    from .policy.usage import (
        USAGE_WINDOW,
        TrainingUsage,
        count_deployments,
        exhausted_quota_reason,
        quotas_for_project,
        training_usage,
    )
    from .service.data_usage import data_usage_by_project, quota_pinned_snapshots
    from .service.events import EventQuotas
    from .service.storage import StorageQuota
else:
    __getattr__, __dir__ = lazy_exports(__name__)
