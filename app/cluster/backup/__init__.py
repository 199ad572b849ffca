"""Backs up the Tondo home directory while the platform runs, and restores it."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .results import ErasedBackup, LostChange
    from .service.copying import HOME_FOLDER, find_backup, read_backup_manifest
    from .service.erased import undone_erasures
    from .service.object_storage import (
        absolute_location,
        download_backup,
        is_storage_url,
        to_local_path,
    )
    from .service.restored_audit import preserve_audit_log
    from .service.restoring import audit_failed_restore, backup_locations, build_report_row, restore
    from .service.rewriting import ErasureOutcome, erase_in_backups, has_remaining_data
    from .service.standby import (
        StandbyReplicator,
        is_standby_enabled,
        open_primary_platform,
        promote_to_primary,
        replace_with_standby_copy,
    )
else:
    __getattr__, __dir__ = lazy_exports(__name__)
