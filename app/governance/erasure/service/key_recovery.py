"""Finds the erased keys that a copy of the home still has. Only their hashes are known."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, cast

import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.catalog.inventory import KeyColumns
from tondo.app.errors import BadInput
from tondo.app.governance.erasure.service.scope import ErasureScope, entity_views
from tondo.app.governance.erasure.service.stored_keys import scan_keys
from tondo.app.governance.erasure.service.survey import covering_snapshots, logged_rows, to_log_rows
from tondo.features.definitions.sources import Entity
from tondo.features.definitions.subject import Key, Subject
from tondo.features.erasures.hashes import KeyHashes
from tondo.features.erasures.key_text import subject_texts
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.online.scanning import ScannableStore
from tondo.features.values.keys import decode_key
from tondo.serving.prediction_logs.buffer import LOG_PREFIX
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter

Rows = Iterable[Mapping[str, Any]]
_REQUEST_COLUMNS = ("entities", "request")
_BATCH_ROWS = 10_000
_CONVERTERS: dict[str, Callable[[Any], Any]] = {"str": str, "int": int, "time": int, "bool": bool}


def recover_keys(scope: ErasureScope, hashes: KeyHashes) -> set[Key]:
    """Returns the keys in ``hashes`` that occur under any name of the scope's entity's key.

    A match in another entity's column does no harm: the erasure decides which rows are whose.
    """
    unknown = scope.lineage.table("")  # for which every name of the key is a candidate
    roles = {*unknown.erased, *unknown.undecided, *unknown.foreign}
    roles.update(names for t in scope.lineage.tables for names in scope.lineage.table(t).erased)
    batches: list[Iterator[Rows]] = [_online_rows(scope), _logged_events(scope)]
    batches.append(_candidates(rows, roles, hashes) for rows in _tables(scope, roles))
    entity = scope.subject.entity
    return {
        key for each in batches for rows in each for key in _erased(rows, roles, entity, hashes)
    }


def _erased(
    rows: Rows, roles: Collection[KeyColumns], entity: Entity, hashes: KeyHashes
) -> set[Key]:
    keys = set[Key]()
    for row in rows:
        for names in (names for names in roles if all(row.get(n) is not None for n in names)):
            with suppress(ValueError, TypeError):  # the value has another type
                parts = zip(names, entity.types, strict=True)
                keys.add(tuple(_CONVERTERS[dtype](row[name]) for name, dtype in parts))
    if not keys:
        return keys
    subject = Subject.from_keys(entity, keys)
    texts = subject_texts(subject).to_pylist()
    return {key for key, text in zip(subject.keys, texts, strict=True) if hashes.has_key(text)}


def _candidates(rows: pa.Table, roles: Collection[KeyColumns], hashes: KeyHashes) -> Rows:
    """Yields the rows that may have an erased key, and the fields of logged requests."""
    for names in filter(set(rows.column_names).issuperset, roles):
        if matches := hashes.rows_with_key([rows[name].combine_chunks() for name in names]):
            yield from to_log_rows(rows.select(names).take(matches))
    if set(rows.column_names).issuperset(_REQUEST_COLUMNS):
        for name in _REQUEST_COLUMNS:
            yield from map(orjson.loads, filter(None, rows[name].unique().to_pylist()))


def _tables(scope: ErasureScope, roles: Collection[KeyColumns]) -> Iterator[pa.Table]:
    """Yields the key columns of the lake, the unsent predictions, training sets and runs."""
    platform, key_names = scope.platform, {name for names in roles for name in names}
    unsent = MemoryLake()
    if platform.home.spool.exists():
        with TemporaryDirectory(dir=platform.home.run) as folder:  # a commit removes the files
            spool = shutil.copytree(platform.home.spool, Path(folder, "spool"))
            SpoolCommitter(spool, LakePredictions(unsent)).commit()
    for lake in [unsent, *([platform.lake()] if scope.owns_lake else ())]:
        for table in lake.tables():
            wanted = {*key_names, *(_REQUEST_COLUMNS if table.startswith(LOG_PREFIX) else ())}
            names = [name for name in lake.describe(table).schema.names if name in wanted]
            for snapshot in covering_snapshots(lake.history(table).snapshots) if names else ():
                yield from LakeEvents(lake, table).pieces(snapshot, names)
    for home_folder in (platform.home.training_sets, platform.home.training):
        for path in home_folder.rglob("*.parquet"):
            with suppress(pa.ArrowInvalid), pq.ParquetFile(path) as file:  # a killed run's file
                names = [name for name in file.schema_arrow.names if name in key_names]
                for batch in file.iter_batches(columns=names) if names else ():
                    yield pa.table(batch)


def _logged_events(scope: ErasureScope) -> Iterator[Rows]:
    for source, verdict in scope.streams() if scope.owns_log else ():
        if verdict.erased:
            rows = logged_rows(scope.platform, source)
            while batch := list(islice(rows, _BATCH_ROWS)):
                yield batch


def _online_rows(scope: ErasureScope) -> Iterator[Rows]:
    """Yields the keys of online features, whose rows may have expired or be external."""
    if (store := scope.online_store()) is None:
        return
    for view_id in entity_views(store):
        for view in (each.item for each in scope.inventory.view_versions(view_id)[-1:]):
            if scope.lineage.view_key_columns(view):
                with suppress(BadInput):  # the store keeps only a hash of a long key
                    keys = map(decode_key, scan_keys(cast(ScannableStore, store), view_id))
                    yield [dict(zip(view.event_key_columns, key, strict=False)) for key in keys]
