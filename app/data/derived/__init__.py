"""Runs the derivation of tables: order, locks, quotas and Ray jobs."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .service.deriving import run_table
    from .service.ray_job import job_folders
    from .service.table_run import TableRun, source_project
else:
    __getattr__, __dir__ = lazy_exports(__name__)
