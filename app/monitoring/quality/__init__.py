"""Production model monitoring: drift, freshness, live quality and feature consistency."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .policy.retraining import (
        ACTED_CONDITION,
        WAITED_CONDITION,
        WATCHING,
        Retrain,
        RetrainingPolicy,
        rate_limit_reason,
    )
    from .results.drift import ColumnDrift, DriftCheck, SourceFreshness
    from .results.quality import ModelHealth, ModelHealthFinding, PendingOutcomes
    from .service.drift import check_drift, evaluate_rules, run_reason
    from .service.freshness import Freshness, check_freshness
    from .service.history import HISTORY_SUFFIX, load_monitor_history, remove_segments
    from .service.input_ledger import InputHistograms, InputLedger
    from .service.live_quality import (
        EvaluationPeriod,
        has_label_type,
        known_outcomes,
        read_prediction_logs,
    )
    from .service.logged_outcomes import (
        LoggedOutcomes,
        concat_outcomes,
        describe_outcomes,
        summarize_pending,
    )
    from .service.outcome_versions import label_mismatch, log_outcomes, logged_services
    from .service.outcomes import REQUEST_ID_COLUMN, join_outcomes, load_live_model, resolve_within
    from .service.recommenders import RETURNED_ITEM_METRICS, item_outputs
    from .service.regular_checks import PeriodicChecks, count_failed_attempts
    from .service.served_check import check_consistency, consistency_gate, latest_check
    from .service.served_rows import collect_input_histograms, one_row_per_list, sample_predictions
else:
    __getattr__, __dir__ = lazy_exports(__name__)
