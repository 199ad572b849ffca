"""Model versions: promotion, comparison, import, export and pruning."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import ModelMethods
    from .results import ModelRecord, ModelSearchHit, ModelSources
    from .service.bundle import (
        CODE_FOLDER,
        FEATURES_FILE,
        MAX_BUNDLE_BYTES,
        Bundle,
        ServedAs,
        check_digest,
        open_bundle,
        write_bundle,
    )
    from .service.exported_code import export_code
    from .service.rebuild import restore_code
    from .service.versions import model_record, move_alias
else:
    __getattr__, __dir__ = lazy_exports(__name__)
