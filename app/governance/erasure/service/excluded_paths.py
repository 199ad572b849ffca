"""Lists paths to exclude from the key search because they belong to other projects or entities."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from tondo.app.governance.erasure.service.scope import ErasureScope, online_views
from tondo.app.installation.home import Home
from tondo.features.online.store import view_file_prefix
from tondo.serving.prediction_logs.buffer import LOG_PREFIX
from tondo.training.artifacts import LocalArtifacts


def unrelated_paths(scope: ErasureScope) -> set[Path]:
    """Returns the files and folders to exclude from the final key search."""
    return {
        *_table_paths(scope),
        *_stream_paths(scope),
        *_view_paths(scope),
        *_training_paths(scope),
        *_model_paths(scope),
    }


def _table_paths(scope: ErasureScope) -> Iterator[Path]:
    home = scope.platform.home
    for name in scope.platform.tables():
        is_log = name.startswith(LOG_PREFIX)
        if scope.is_unrelated(scope.log(name) if is_log else scope.lineage.table(name)):
            yield from _table_folders(home, name)
    yield from (log for log in home.spool.glob("*/") if scope.is_unrelated(scope.log(log.name)))


def _table_folders(home: Home, table: str) -> tuple[Path, Path]:
    """Returns a table's possible folders, with and without older PyIceberg's ``.db`` suffix."""
    namespace, _, name = table.rpartition(".")
    return home.lake / namespace / name, home.lake / f"{namespace}.db" / name


def _stream_paths(scope: ErasureScope) -> Iterator[Path]:
    home = scope.platform.home
    for source, verdict in scope.streams():
        if scope.is_unrelated(verdict):
            yield from (
                base_dir / str(source.stream)
                for base_dir in (home.log, home.stream, home.snapshots)
            )


def _view_paths(scope: ErasureScope) -> Iterator[Path]:
    home = scope.platform.home
    outage_store = scope.platform.outage_store() if home.outage.exists() else None
    views = {
        *online_views(scope.platform),
        *(outage_store.views() if outage_store is not None else ()),
    }
    for path in (*home.online.glob("*"), *home.outage.glob("*")):
        # File names drop dots and may be truncated, so the view name cannot be recovered.
        label = path.name.partition(".")[0]
        matching_views = [view for view in views if view_file_prefix(view) == label]
        if matching_views and all(scope.is_unrelated(scope.view(view)) for view in matching_views):
            yield path
    yield from (p for p in home.indexes.glob("*") if scope.is_unrelated(scope.view(p.name)))
    yield from (
        path for path in home.statistics.glob("*") if not scope.statistics_include_entity(path)
    )


def _training_paths(scope: ErasureScope) -> Iterator[Path]:
    yield from (
        folder for folder, _, verdict in scope.training_sets() if scope.is_unrelated(verdict)
    )
    yield from (folder for folder, verdict in scope.runs() if scope.is_unrelated(verdict))
    yield from (folder for folder, is_unrelated in scope.step_outputs() if is_unrelated)


def _model_paths(scope: ErasureScope) -> Iterator[Path]:
    """Yields the packages of unrelated models and the check results of unrelated services."""
    home, inventory = scope.platform.home, scope.inventory
    artifacts = LocalArtifacts(home.artifacts)
    with scope.platform.gallery() as registry:
        for family in registry.families():
            if scope.is_unrelated(scope.model(family)):
                digests = (version.digest.partition("/")[0] for version in registry.list(family))
                yield from map(artifacts.place, digests)
    for name, versions in inventory.services.items():
        projects = frozenset(each.project for each in versions)
        if scope.is_unrelated(
            scope.lineage.classify_location(name, inventory.service_uses(name), projects)
        ):
            yield home.checks / f"{name}.json"
