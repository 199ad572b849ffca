"""Stores, uploads and authorizes the code in feature definitions."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .results import StoredCode
    from .service.access import (
        CodeAccess,
        check_draft_code,
        check_resource_code,
        prepare_unapplied_code,
        summarize_code,
    )
    from .service.changes import applying_code, with_code_diffs, with_code_notes
    from .service.inspection import describe_code, verify_bundles
    from .service.models import (
        check_model_code,
        is_stored_code,
        resolve_model_code,
        stored_model_file,
    )
    from .service.references import (
        CAPTURED,
        FUNCTION,
        CodeReference,
        bundle_digests,
        find_code,
        resource_code,
    )
    from .service.storing import (
        copy_bundles,
        lock_code_store,
        remove_unapplied_code,
        store_plan_functions,
    )
else:
    __getattr__, __dir__ = lazy_exports(__name__)
