"""Deployments: validation, rollouts, dedicated replicas, and requests to served models."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import DeploymentMethods
    from .commands.rollouts import format_undo
    from .policy.checks import (
        check_experiments,
        check_fallbacks,
        check_node_pools,
        check_rollouts,
        missing_rollout_warnings,
        single_gpu_replica_warnings,
        unused_gpu_warnings,
    )
    from .policy.dedicated_replicas import (
        LoadSample,
        LoadTracker,
        ReplicaStage,
        describe_placement,
        next_stage,
    )
    from .policy.gpu_replicas import has_gpu_replica, limit_forwarding
    from .policy.label_delays import short_stage_warnings
    from .policy.rollout import find_violation, stage_at, traffic_split
    from .policy.scale_to_zero import IdleTracker
    from .policy.serving_health import (
        NOT_SERVING_MESSAGE,
        Health,
        HealthSignals,
        add_unhealthy_deployments,
        not_serving_reason,
    )
    from .policy.state_machine import (
        OUTAGE_MESSAGES,
        ROLLOUT_ACTIONS,
        Deployment,
        advance,
        describe_outage,
        start_rollback,
    )
    from .policy.undo import (
        Rollback,
        UndoOptions,
        VersionChange,
        VersionHistory,
        decide_undo,
        replay_changes,
        undo_result,
    )
    from .results import AttentionItem, PredictionExample, UndoneRollout
    from .service.examples import build_example_request, predict_command
    from .service.takeover import describe_input_drift
    from .service.validation import PackageValidator
else:
    __getattr__, __dir__ = lazy_exports(__name__)
