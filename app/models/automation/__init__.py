"""Automation: schedules, rules and maintenance jobs."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .service.background_jobs import BackgroundJobs, check_for_stuck_jobs
    from .service.backlogs import Backlogs
    from .service.external_changes import ExternalChanges
    from .service.feed import rule_cursor
    from .service.freshness_watch import FreshnessWatch
    from .service.periodic_tasks import (
        AdaptationScheduler,
        MonitorScheduler,
        PeriodicTasks,
        RolloutCheckScheduler,
        close_lost_runs,
    )
    from .service.prediction_schedules import PredictionScheduler
    from .service.refresh_schedules import DERIVED_TABLES, STEPS, RefreshScheduler
    from .service.repair_scheduler import RepairScheduler
    from .service.rule_events import AuditedRegistry
    from .service.rules import create_rule_engine
    from .service.schedules import TrainingScheduler
    from .service.step_job import RaySteps
    from .service.training_retries import TrainingRetries
else:
    __getattr__, __dir__ = lazy_exports(__name__)
