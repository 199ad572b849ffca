"""Traces an entity's rows from source tables to the training sets and runs that copied them.

A copied column identifies the same entity as the original column, even if the model uses it to look
up a different entity.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from tondo.app.catalog.key_lineage import KeyLineage, KeyOwnership
from tondo.app.catalog.row_origins import RowLineage, creator_projects, read_origins
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs import SERVED_FEATURES_FILE
from tondo.features.offline.training_set import SPINE_FILE, read_parquet_schema
from tondo.serving.prediction_logs.buffer import LOG_PREFIX
from tondo.training.gallery import ModelVersion
from tondo.training.rows.spine import LABEL

_LABEL_COLUMN = "label"


@dataclass(frozen=True, slots=True)
class CopiedData:
    """The data that a training set or run copied from tables.

    Attributes:
        origins: The source tables that may contain the entity's rows.
        answers: Whether each copied column holds the entity's keys.
        families: The model families trained on the data.
        projects: The projects that created the copy.
    """

    origins: tuple[RowLineage, ...]
    answers: KeyOwnership
    families: frozenset[str]
    projects: frozenset[str]


class CopyTracer:
    """Traces training sets and runs back to the tables they copied from."""

    def __init__(self, platform: MetadataStores, lineage: KeyLineage) -> None:
        self._platform, self._lineage = platform, lineage

    def trace_training_set(self, folder: Path) -> CopiedData:
        """Describes the data that a training set copied from source tables."""
        origins = read_origins(folder)
        families = {version.family for version in self._versions.get(folder.name, ())}
        guessed_columns = {} if origins else self._guess_key_columns(folder / SPINE_FILE)
        return self._describe_copy(origins, families, creator_projects(folder), guessed_columns)

    def trace_run(self, folder: Path) -> CopiedData:
        """Describes the label data copied by a run that trained on served features."""
        origins, served_path = read_origins(folder), folder / SERVED_FEATURES_FILE
        if not origins and served_path.exists():  # written by an earlier release
            columns = {name: name for name in read_parquet_schema(served_path).names}
            origins = [
                RowLineage(table, columns, version.family)
                for version in self._versions.get(folder.name, ())
                for table in version.lineage.snapshots
                if not table.startswith(LOG_PREFIX)
            ]
        return self._describe_copy(origins, (), (), {})

    def _describe_copy(
        self,
        origins: Sequence[RowLineage],
        families: Iterable[str],
        projects: Iterable[str],
        guessed_columns: KeyOwnership,
    ) -> CopiedData:
        lineage, inventory = self._lineage, self._lineage.inventory
        families = frozenset({*families, *(origin.family for origin in origins)} - {""})
        owners = frozenset(map(inventory.current_project_name, projects))
        return CopiedData(
            tuple(origin for origin in origins if lineage.has_entity(origin.table)),
            guessed_columns | lineage.copied(origins),
            families,
            owners.union(*map(inventory.model_projects, families)),
        )

    def _guess_key_columns(self, spine_path: Path) -> KeyOwnership:
        """Marks possible key columns as undecided, for a training set with no recorded origin.

        Any table that contains all the spine's columns is a possible origin. If labels were joined,
        so is any table that contains the key columns.
        """
        lineage = self._lineage
        if not spine_path.exists():
            return {}
        names = tuple(name for name in read_parquet_schema(spine_path).names if name != LABEL)
        return {
            columns: None
            for table in lineage.tables
            for columns in lineage.table(table).erased
            if set(columns) <= set(names)
            and lineage.has_column(table, [columns if _LABEL_COLUMN in names else names])
        }

    @cached_property
    def _versions(self) -> dict[str, list[ModelVersion]]:
        """Model versions by training set ID, or by run ID if they have no training set."""
        versions = defaultdict[str, list[ModelVersion]](list)
        with self._platform.gallery() as registry:
            for version in registry.list():
                versions[version.lineage.training_set or version.lineage.run_id].append(version)
        return versions
