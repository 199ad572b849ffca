"""Loads project directories, and plans, applies and undoes their changes."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import ProjectMethods
    from .commands import AddressArgument, YesOption, parse_address
    from .service.applying import open_change, preview_library, validate_against_tables
    from .service.feature_order import is_online_for_model
    from .service.function_trials import try_drafts
    from .service.loading.execution import run_file
    from .service.loading.model_code import capture_model
    from .service.loading.objects import load_objects
    from .service.loading.paths import find_model, load_library, load_model, load_paths
    from .service.permissions import authorize_change, check_source_readable, resolve_resources
    from .service.plan_text import summarize_plan
    from .service.sending import extract_project, pack_project
    from .service.training_settings import parse_training_settings
    from .service.writing import project_files
else:
    __getattr__, __dir__ = lazy_exports(__name__)
