"""Training runs and hyperparameter searches."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import RunMethods
    from .commands.training import (
        FamilyArgument,
        LocalOption,
        TrainingProjectOption,
        format_omitted_features,
        format_training_result,
        run_training,
    )
    from .operations import Training, build_run_request, list_runs
    from .results import FinishedRun, PredictionCosts, RunDetails, TrainingResult
    from .service.backtesting.files import ANSWERS_FILE, PREDICTIONS_FILE, remove_backtest_leftovers
    from .service.candidates import load_recommender
    from .service.check_jobs import BackgroundChecks, check_and_wait
    from .service.code_uploads import unpack_project
    from .service.compute_usage import new_standalone_usage_file, track_usage
    from .service.costs import prediction_costs
    from .service.drafts import all_drafts, check_promotable
    from .service.model_files import (
        load_project_model,
        model_file,
        production_model_file,
        uploaded_project,
    )
    from .service.parents import restore_parent
    from .service.promoting import (
        Promotion,
        check_version,
        force_arguments,
        open_gatekeeper,
        require_passed,
    )
    from .service.request import BACKTEST_REASON, RunRequest, new_run_id
    from .service.rows import create_pinned_join
    from .service.run import Run
    from .service.run_folder import SERVED_FEATURES_FILE, hold_run_lock, is_run_active
    from .service.run_search import get_run_value, parse_condition
    from .service.run_text import summarize_run
    from .service.runs import (
        close_lost_run,
        evaluation_findings,
        find_run,
        record_run,
        refresh_run_state,
    )
    from .service.served_training import (
        SERVED_AT_COLUMN,
        build_served_frame,
        compatible_versions,
        logged_features,
    )
    from .service.trainers import check_local_gpu, create_trainer, in_process_trainer
    from .service.training import (
        check_in_process,
        follow,
        local_training_reason,
        resolve_project,
        run_in_process,
        start,
        start_or_run_locally,
        submit_and_wait,
        submit_unless_active,
    )
    from .service.training_quota import (
        TrainingQuotas,
        check_project_quota,
        job_admission,
        training_slot,
        with_usage,
    )
    from .service.user_errors import locate_user_errors
else:
    __getattr__, __dir__ = lazy_exports(__name__)
