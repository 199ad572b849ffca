"""Feature data: ingestion, joins, training sets, materialization and the lake."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import DataMethods
    from .commands.statistics import format_statistics
    from .results.lake import DerivedTableState
    from .results.loading import IngestResult
    from .results.statistics import LatestStatistics
    from .service.caller_features import check_readable
    from .service.derived_state import (
        behind_reason,
        check_derived_table,
        derived_sources_of_table,
        derived_table_warnings,
        describe_state,
        stored_source,
        unchecked_warning,
    )
    from .service.expired_rows import expired_join_warnings
    from .service.foreign_versions import find_foreign_version, foreign_version_error
    from .service.hybrid_sources import check_table_is_whole
    from .service.indexes import (
        index_cut,
        index_definition,
        index_lock,
        indexes_in_use,
        refresh_indexes,
        stored_indexes,
        update_index,
    )
    from .service.ingest import parse_typed_value
    from .service.ingest_text import format_ingest_result
    from .service.kept_tables import kept_tables, release_side_tables
    from .service.large_work import create_join, ingest_files, join_in_small_tasks, select_runner
    from .service.load_lock import project_ingest_lock
    from .service.load_remarks import skipped_column_warnings
    from .service.materializing import load_grid_copy, load_view, needs_grid_copy, view_lock
    from .service.online import (
        flush_to_lake,
        land_stream,
        materialization_lock,
        materialize,
        outdated_views,
        prediction_writers,
        stale_service_warnings,
        unmaterialized_views,
    )
    from .service.online_records import read_online_records
    from .service.outage_snapshots import is_snapshot_due
    from .service.placement import placement_problems
    from .service.published_tables import ExternalCatalogSync
    from .service.repairs import Repair, find_repairs
    from .service.retrieval import cast_spine_file, training_time_column
    from .service.served_log import (
        NON_SHADOW_FILTER,
        FamilyVersion,
        VersionFilter,
        count_log_rows,
        filter_by_versions,
        find_logged_row,
        find_request_rows,
        load_version_package,
        load_version_plan,
        load_version_plans,
        logged_version_filter,
        read_logged_rows,
        request_ids,
        served_versions,
        spine_from_log,
        to_logged_rows,
    )
    from .service.statistics import clear_values, latest_statistics, restore_values
    from .service.view_freshness import (
        input_sources,
        measure_grid_copy,
        measure_source,
        measure_view,
        publish_freshness,
        publish_load,
        publish_view,
        with_loaded_files,
    )
    from .service.visibility import get_visible_training_set
else:
    __getattr__, __dir__ = lazy_exports(__name__)
