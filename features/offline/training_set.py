"""Reproducible training sets, which record their spine, plan, snapshots and result.

Also supports erasing an entity's rows from training sets and other join outputs.
"""

from __future__ import annotations

import hashlib
import os
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import orjson
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.joined import sources_by_table
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_canonical_json, to_data, uses_zones
from tondo.features.definitions.subject import Subject
from tondo.features.errors import Conflict, DamagedData, NotFound
from tondo.features.language.zones import TZDATA_VERSION
from tondo.features.offline.external.opening import last_erasure
from tondo.features.offline.join import Join, create_local_join
from tondo.features.offline.joining.engine import JoinReport
from tondo.features.offline.joining.snapshots import columns_by_source, resolve_snapshots
from tondo.features.offline.joining.spine import EVENT_TIME, spine_parts
from tondo.features.offline.lake import EraseResult, Lake
from tondo.features.offline.outputs import write_tables
from tondo.features.offline.retrieval.partial_join import EarlierJoin, PartialJoin
from tondo.features.offline.retrieval.splits import (
    Split,
    parse_split,
    select_split,
    serialize_split,
    with_plain_keys,
)
from tondo.features.reading.files import file_digest
from tondo.features.system.boundary import boundary
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.system.files import atomic_write, sync_folder, unique_temp_path, write_file
from tondo.features.values.naming import did_you_mean

RECORD_FILE, SPINE_FILE, DATA_FILE = "record.json", "spine.parquet", "data.parquet"
_BAD_VALUES_FILE = "bad-values.json"
"""Error and NaN counts, if any. A separate file, because the record's fields are fixed."""
_RECENT_VIEWS_FILE = "recent-views.json"
"""Maps the key of a joined view to the id and digest of the newest set that has it."""
_MAX_RECENT_VIEWS = 1_000


@dataclass(frozen=True, slots=True)
class TrainingSet:
    """A stored, reproducible training set. Call ``table()`` to read its rows.

    Attributes:
        id: A hash of all inputs that determine the contents.
        plan: The serialized feature service plan.
        snapshots: Maps each source table to the snapshot id that was read.
        digest: The data file's digest.
        created_at: The creation time, in UTC µs.
        erased: Whether rows or source events were erased, which prevents a rebuild.
        tzdata: The time zone database version, if a feature uses ``in_zone``.
        as_of: The column at whose times the features were joined, if it is not ``time_column``.
    """

    id: str
    service: str
    fingerprint: str
    plan: Mapping[str, Any]
    time_column: str
    inclusive: bool
    spine_digest: str
    snapshots: Mapping[str, int]
    rows: int
    digest: str
    created_at: int
    folder: str
    splits: Mapping[str, Split] = field(default_factory=dict)
    erased: bool = False
    tzdata: str | None = None
    as_of: str = ""

    @property
    def join_column(self) -> str:
        """The column at whose times the features were joined."""
        return self.as_of or self.time_column

    @property
    def path(self) -> Path:
        """The path of the Parquet data file, which contains the spine and feature columns."""
        return Path(self.folder) / DATA_FILE

    @property
    def spine(self) -> Path:
        """The path of the Parquet file with the training set's spine."""
        return Path(self.folder) / SPINE_FILE

    @boundary
    def table(self, split: str | None = None) -> pa.Table:
        """Reads the training set as an Arrow table.

        Raises NotFound if the split was not declared.

        Args:
            split: The name of a split, such as ``"train"``. By default, all rows are read.
        """
        rows = pq.read_table(self.path)
        if split is None:
            return rows
        if split not in self.splits:
            raise NotFound(f"split {split!r} not found", did_you_mean(split, self.splits, "splits"))
        return select_split(rows, self.time_column, self.splits[split])


def build_training_set(
    plan: ServicePlan,
    lake: Lake,
    spine: pa.Table | str | Path,
    folder: str | Path,
    *,
    time_column: str = EVENT_TIME,
    inclusive: bool = False,
    splits: Mapping[str, Split] | None = None,
    join: Join | None = None,
    clock: Clock | None = None,
    spine_snapshots: Mapping[str, int] | None = None,
    as_of: str = "",
    approve: Callable[[TrainingSet], None] = lambda _: None,
) -> TrainingSet:
    """Builds a training set from a spine and stores it atomically in ``folder/<id>``.

    If a training set with the same plan, spine and snapshots exists, returns that one. Otherwise,
    views that a recent set has for the same rows and snapshots are copied instead of joined.
    ``spine_snapshots`` are those that the spine was computed from. They are recorded, and features
    of the same tables read them too. Features are joined at the column ``as_of``, if that is given.
    ``approve`` sees the set before it is stored, and raises to prevent that.
    """
    as_of = as_of or time_column
    snapshots = {**resolve_snapshots(plan, lake), **(spine_snapshots or {})}
    with staging_folder(Path(folder)) as staging_dir:
        parts = spine_parts(spine, plan, time_column)
        write_tables(
            staging_dir / SPINE_FILE, (with_plain_keys(p, (splits or {}).values()) for p in parts)
        )
        record = {
            "plan": to_data(plan),
            "time_column": time_column,
            "inclusive": inclusive,
            "spine_digest": file_digest(staging_dir / SPINE_FILE),
            "snapshots": snapshots,
            "splits": {name: serialize_split(split) for name, split in (splits or {}).items()},
        }
        if as_of != time_column:
            record["as_of"] = as_of
        if uses_zones(record["plan"]):
            record["tzdata"] = TZDATA_VERSION
        # An erasure changes the rows of an external table, but not its snapshot.
        sources = sources_by_table(columns_by_source(plan)).values()
        erased_at = max((last_erasure(each, lake) for each in sources if each.at), default=0)
        identity = [record, erased_at] if erased_at else record
        training_set_id = hashlib.sha256(to_canonical_json(identity)).hexdigest()[:16]
        destination = Path(folder).absolute() / training_set_id
        if destination.is_dir():
            approve(existing_set := load_training_set(destination))
            return existing_set
        job = PartialJoin(plan, staging_dir / SPINE_FILE, as_of, inclusive, snapshots, erased_at)
        rows, bad_values = job.run(
            join or create_local_join(lake),
            staging_dir / DATA_FILE,
            _find_earlier_joins(Path(folder), job.view_keys),
        )
        record |= {
            "id": training_set_id,
            "service": plan.name,
            "fingerprint": plan.fingerprint,
            "rows": rows,
            "digest": file_digest(staging_dir / DATA_FILE),
            "created_at": (clock or SystemClock()).now(),
        }
        (staging_dir / RECORD_FILE).write_bytes(orjson.dumps(record, option=orjson.OPT_INDENT_2))
        if bad_values:
            (staging_dir / _BAD_VALUES_FILE).write_bytes(
                orjson.dumps(
                    {
                        "errors": bad_values.errors,
                        "nans": bad_values.nans,
                        "coarse": sorted(bad_values.coarse),
                        "failures": bad_values.failures,
                    }
                )
            )
        approve(load_training_set(staging_dir))
        try:
            os.replace(staging_dir, destination)
        except OSError:
            if not destination.is_dir():  # else another process created the same set first
                raise
    keys = job.reusable_keys(bad_values)
    _remember_views(Path(folder), keys, training_set_id, str(record["digest"]))
    return load_training_set(destination)


def _find_earlier_joins(folder: Path, view_keys: Mapping[str, str]) -> Iterator[EarlierJoin]:
    recent_views, views_by_set = _read_recent_views(folder), dict[tuple[str, str], set[str]]()
    for view, key in view_keys.items():
        if key in recent_views:
            views_by_set.setdefault(recent_views[key], set()).add(view)
    for (set_id, digest), views in views_by_set.items():
        with suppress(NotFound, DamagedData, OSError):
            if not (earlier := load_training_set(folder / set_id)).erased:
                yield EarlierJoin(earlier.path, digest, views, read_bad_values(folder / set_id))


def _read_recent_views(folder: Path) -> dict[str, tuple[str, str]]:
    try:
        entries = orjson.loads((folder / _RECENT_VIEWS_FILE).read_bytes())
        return {key: (str(set_id), str(digest)) for key, (set_id, digest) in entries.items()}
    except OSError, ValueError, TypeError, AttributeError:
        return {}


def _remember_views(folder: Path, keys: Collection[str], set_id: str, digest: str) -> None:
    """Takes no lock, since an entry that is lost only causes a view to be joined again."""
    entries = [entry for entry in _read_recent_views(folder).items() if entry[0] not in keys]
    entries += [(key, (set_id, digest)) for key in keys]
    path = folder / _RECENT_VIEWS_FILE
    with suppress(OSError), atomic_write(path, unique_temp_path(path)) as temp_path:
        temp_path.write_bytes(orjson.dumps(dict(entries[-_MAX_RECENT_VIEWS:])))


@boundary
def load_training_set(folder: str | Path) -> TrainingSet:
    """Loads the training set stored in ``folder``. Raises NotFound or DamagedData."""
    path = Path(folder) / RECORD_FILE
    if not path.exists():
        raise NotFound(f"no training set found in {folder}", "Build the training set first.")
    try:
        data = orjson.loads(path.read_bytes())
        splits = {name: parse_split(split) for name, split in data["splits"].items()}
        return TrainingSet(**{**data, "splits": splits, "folder": str(Path(folder).absolute())})
    except (orjson.JSONDecodeError, KeyError, TypeError, ValueError) as error:
        raise DamagedData(f"{path} is not a valid training set record: {error}", "") from None


def _erase_failure_examples(path: Path) -> None:
    """Removes the exceptions of functions, whose messages may quote any entity's events."""
    with suppress(FileNotFoundError, orjson.JSONDecodeError):
        counts = orjson.loads(path.read_bytes())
        if counts.pop("failures", None):
            write_file(path, orjson.dumps(counts))


def read_bad_values(folder: Path) -> BadValueCounts:
    """Reads a training set's error and NaN counts. Raises DamagedData if they are corrupt."""
    path = folder / _BAD_VALUES_FILE
    try:
        counts = orjson.loads(path.read_bytes())
        return BadValueCounts(
            Counter(counts["errors"]),
            Counter(counts["nans"]),
            set(counts.get("coarse", ())),
            counts.get("failures", {}),
        )
    except FileNotFoundError:
        return BadValueCounts()
    except (orjson.JSONDecodeError, KeyError, TypeError) as error:
        raise DamagedData(f"{path} is damaged: {error}", "Delete this file.") from None


def list_training_sets(folder: str | Path) -> list[TrainingSet]:
    """Lists the training sets in a folder, newest first."""
    sets = [load_training_set(path.parent) for path in Path(folder).glob(f"*/{RECORD_FILE}")]
    return sorted(sets, key=lambda item: (-item.created_at, item.id))


def rebuild_training_set(training_set: TrainingSet, out: str | Path, join: Join) -> JoinReport:
    """Rebuilds a training set from its snapshots and verifies that the bytes are identical.

    Raises DamagedData if they differ, NotFound if a snapshot is gone, Conflict if the set is marked
    as erased.
    """
    if training_set.erased:
        raise Conflict(
            f"training set {training_set.id} cannot be rebuilt: some of its rows or events "
            "were erased",
            "Build a new training set.",
        )
    path = Path(out)
    try:
        report = join(
            from_data(training_set.plan),
            training_set.spine,
            path,
            time_column=training_set.join_column,
            inclusive=training_set.inclusive,
            snapshots=training_set.snapshots,
        )
    except NotFound as error:
        raise NotFound(
            f"training set {training_set.id} cannot be rebuilt: {error.what}",
            "Build a new training set. Snapshots are retained only while a training set stays in "
            "its original folder and uses the same lake. The existing data is still complete.",
        ) from error
    digest = file_digest(path)
    if digest != training_set.digest and training_set.tzdata not in (None, TZDATA_VERSION):
        raise DamagedData(
            f"training set {training_set.id} was built with time zone database "
            f"{training_set.tzdata} and cannot be reproduced with {TZDATA_VERSION}",
            "Install the original version of the tzdata package, or build a new training set.",
        )
    if digest != training_set.digest:
        raise DamagedData(
            f"digest mismatch after rebuilding training set {training_set.id}: "
            f"expected {training_set.digest}, got {digest}",
            "Check whether the spine, the lake's files or the Tondo version has changed.",
        )
    return report


@contextmanager
def staging_folder(parent: Path) -> Iterator[Path]:
    """Yields a temporary folder for a new training set and deletes it on exit unless renamed."""
    parent.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix=".making-", dir=parent, ignore_cleanup_errors=True) as folder:
        yield Path(folder)


def erase_from_training_set(folder: Path, subject: Subject, is_stale: bool = False) -> EraseResult:
    """Removes an entity's rows from a training set and marks the set as erased.

    Pass ``is_stale`` if erased events contributed to other entities' features; the set is then
    marked even if it has no rows for the entity. The mark is written first and files are replaced
    atomically, so the call can be repeated after a crash. Raises DamagedData if the folder is not a
    training set.
    """
    try:
        record: dict[str, Any] = orjson.loads((folder / RECORD_FILE).read_bytes())
    except (OSError, orjson.JSONDecodeError) as error:
        message = f"{folder} is not a training set: {error}"
        raise DamagedData(message, "Remove the folder.") from None
    _erase_failure_examples(folder / _BAD_VALUES_FILE)
    files = [folder / SPINE_FILE, folder / DATA_FILE]
    is_affected = is_stale or any(contains_entity(path, subject) for path in files)
    if is_affected and not record.get("erased"):
        _write_record(folder, record | {"erased": True})
    spine_result, data_result = (erase_from_parquet(path, subject) for path in files)
    if spine_result.rows or data_result.rows:
        rows, digest = (
            pq.read_metadata(folder / DATA_FILE).num_rows,
            file_digest(folder / DATA_FILE),
        )
        _write_record(folder, record | {"erased": True, "rows": rows, "digest": digest})
    return EraseResult(
        data_result.rows or spine_result.rows,
        2,
        spine_result.files + data_result.files,
        spine_result.bytes + data_result.bytes,
    )


def erase_from_parquet(path: Path, subject: Subject) -> EraseResult:
    """Removes an entity's rows from a Parquet file, if the file has the entity's key columns."""
    if not contains_entity(path, subject):
        return EraseResult(looked=1)
    rows, size = 0, path.stat().st_size
    with (
        atomic_write(path, sync=True) as temp_path,
        _open_parquet(path) as file,
        pq.ParquetWriter(
            temp_path, file.schema_arrow, compression=_compression_codec(file)
        ) as writer,
    ):
        for table in _read_row_groups(file, file.schema_arrow.names):
            remaining_rows = table.filter(pc.invert(subject.row_mask(table)))
            rows += table.num_rows - remaining_rows.num_rows
            writer.write_table(remaining_rows)
    sync_folder(path.parent)
    return EraseResult(rows, 1, 1, size)


def contains_entity(path: Path, subject: Subject) -> bool:
    """Checks whether a Parquet file contains rows for an entity."""
    with _open_parquet(path) as file:
        names = subject.required_columns(file.schema_arrow)
        return bool(names) and any(
            pc.any(subject.row_mask(table)).as_py() for table in _read_row_groups(file, names)
        )


def read_parquet_schema(path: Path) -> pa.Schema:
    """Reads a Parquet file's schema. Raises DamagedData if the file is corrupt."""
    with _open_parquet(path) as file:
        return file.schema_arrow


@contextmanager
def _open_parquet(path: Path) -> Iterator[pq.ParquetFile]:
    """Opens a Parquet file. If it is corrupt, raises DamagedData with the file's path."""
    try:
        with pq.ParquetFile(path, pre_buffer=False) as file:
            yield file
    except (pa.ArrowInvalid, OSError) as error:
        if getattr(error, "errno", None):  # the disk has failed, not the decoding
            raise
        hint = "Restore it from a backup, or delete the training set or run that it belongs to."
        raise DamagedData(f"{path} is damaged: {error}", hint) from error


def _read_row_groups(file: pq.ParquetFile, names: list[str]) -> Iterator[pa.Table]:
    return (file.read_row_group(group, columns=names) for group in range(file.num_row_groups))


def _compression_codec(file: pq.ParquetFile) -> str:
    metadata = file.metadata
    if not (metadata.num_row_groups and metadata.num_columns):
        return "snappy"
    codec = str(metadata.row_group(0).column(0).compression).lower()
    return "none" if codec == "uncompressed" else codec


def _write_record(folder: Path, record: Mapping[str, Any]) -> None:
    write_file(folder / RECORD_FILE, orjson.dumps(record, option=orjson.OPT_INDENT_2))
