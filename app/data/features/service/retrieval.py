"""Runs point-in-time joins, attaches labels and manages training sets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import orjson
import pyarrow as pa

from tondo.app.catalog.derivations import derived_sources
from tondo.app.catalog.row_origins import RowLineage, record_origin
from tondo.app.data.features.results.joins import (
    CreatedTrainingSet,
    JoinSummary,
    RebuildOutcome,
    RebuiltTrainingSet,
    SplitByEntity,
    SplitByTime,
    TrainingSetRecord,
)
from tondo.app.data.features.service.derived_state import derived_table_warnings
from tondo.app.data.features.service.expired_rows import expired_join_warnings
from tondo.app.data.features.service.large_work import create_join
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import wait_for_erasures
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.times import format_time
from tondo.features.batch.bad_value_remarks import bad_value_remarks
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.library import Library
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import Conflict, DamagedData
from tondo.features.findings import Finding
from tondo.features.findings.reporting import stop_on_errors
from tondo.features.findings.results import with_findings
from tondo.features.offline.checks.empty_features import empty_feature_remarks, read_result_batches
from tondo.features.offline.checks.key_spellings import key_spelling_remarks
from tondo.features.offline.checks.label_remarks import horizon_remarks, label_remarks
from tondo.features.offline.checks.split_remarks import split_remarks
from tondo.features.offline.checks.stored_review import stored_data_remarks
from tondo.features.offline.checks.text_constants import join_constant_remarks
from tondo.features.offline.joining.external_events import external_ranges
from tondo.features.offline.joining.snapshots import snapshots_as_of
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.outputs import (
    check_output,
    sibling_scratch_dir,
    staged_output,
    write_tables,
)
from tondo.features.offline.retrieval.dated_spine import DateRange, write_dated_spine
from tondo.features.offline.retrieval.label_maturity import complete_until, write_mature_rows
from tondo.features.offline.retrieval.labels import (
    Label,
    label_plan,
    with_label,
    write_labeled_spine,
)
from tondo.features.offline.retrieval.splits import EntitySplit, Split
from tondo.features.offline.training_set import (
    TrainingSet,
    build_training_set,
    list_training_sets,
    load_training_set,
    read_bad_values,
    rebuild_training_set,
    staging_folder,
)
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.files import data_file, skipped_file_warnings
from tondo.features.reading.format import Format
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import did_you_mean, is_lake_table

if TYPE_CHECKING:
    from tondo.app.data.features.service.join_labels import JoinLabel


@dataclass(frozen=True, slots=True)
class JoinOptions:
    """The inputs of a join: a spine (a file or a range of dates) and an optional label.

    ``drop`` removes rows whose label did not arrive in time. ``as_of`` (UTC µs) reads every
    table as it was at that time. ``format`` holds the parsing options. ``label`` is one later
    value, and ``window_label`` an aggregation; at most one is set.
    """

    spine: Path | DateRange
    time_column: str
    inclusive: bool = False
    label: Label | None = None
    drop: bool = False
    as_of: int | None = None
    format: Format | None = None
    window_label: JoinLabel | None = None


def join(
    platform: MetadataAndLake,
    plan: ServicePlan,
    options: JoinOptions,
    out: Path,
    advance: ProgressCallback,
) -> JoinSummary:
    """Runs a point-in-time join, locally or on the cluster, and writes the result to ``out``."""
    check_output(out)
    run_join = create_join(platform, advance, options.as_of)
    remarks = ConversionWarnings()
    with sibling_scratch_dir(out) as folder:
        spine, label_snapshots = _build_spine(platform, plan, options, folder, advance, remarks)
        with staged_output(out, folder) as staged:
            report = run_join(
                plan, spine, staged, time_column=options.time_column, inclusive=options.inclusive
            )
            snapshots = {**label_snapshots, **report.snapshots}
            findings = [
                *remarks.messages(),
                *bad_value_remarks(plan, report.bad_values, report.rows),
                *_join_warnings(platform, plan, options, spine, staged, snapshots),
            ]
            stop_on_errors(findings, "nothing was written")
    result: JoinSummary = {
        "out": str(out),
        "rows": report.rows,
        "features": len(plan.outputs),
        "seconds": report.seconds,
        "snapshots": snapshots,
        "asOf": None if options.as_of is None else format_time(options.as_of),
        "findings": [],
    }
    return with_findings(result, findings)


def first_spine_rows(plan: ServicePlan, options: JoinOptions) -> pa.Table | None:
    """Returns the first batch of a spine's file, or None if it has no rows."""
    if isinstance(options.spine, DateRange):
        return None
    parts = spine_parts(
        options.spine, plan, options.time_column, options.format, ConversionWarnings()
    )
    return next(filter(len, parts), None)


def cast_spine_file(
    plan: ServicePlan,
    file: Path,
    time_column: str,
    format: Format | None,
    output_path: Path,
    remarks: ConversionWarnings,
) -> Path:
    """Converts a file to the plan's column types, and adds parsing warnings to ``remarks``.

    Returns ``output_path``, or ``file`` itself if it is a single Parquet or Arrow file without a
    ``format``.
    """
    remarks.sentences += skipped_file_warnings([file])
    is_typed = file.is_file() and data_file(file).kind in ("parquet", "arrow")
    if is_typed and not (format and format.given()):
        return file
    write_tables(output_path, spine_parts(file, plan, time_column, format, remarks))
    return output_path


def _build_spine(
    platform: MetadataAndLake,
    plan: ServicePlan,
    options: JoinOptions,
    folder: Path,
    on_progress: ProgressCallback,
    remarks: ConversionWarnings,
    splits: Mapping[str, Split] | None = None,
) -> tuple[Path, Mapping[str, int]]:
    """Builds the labeled spine. Returns its path and the snapshots used for the label."""
    spine, lake = (
        _unlabeled_spine(platform, plan, options, folder, on_progress, remarks),
        platform.lake(),
    )
    labeled_path = folder / "spine.parquet"
    if options.window_label is not None:
        from tondo.app.data.features.service.join_labels import write_labeled_rows

        label_snapshots, sentences = write_labeled_rows(
            platform,
            options.window_label,
            plan,
            spine,
            labeled_path,
            on_progress,
            time_column=options.time_column,
            as_of=options.as_of,
            drop=options.drop,
            splits=splits,
        )
        remarks.sentences += sentences
        return labeled_path, label_snapshots
    if options.label is None:
        return spine, {}
    report = write_labeled_spine(
        plan,
        options.label,
        spine,
        labeled_path,
        create_join(platform, on_progress, options.as_of),
        time_column=options.time_column,
        inclusive=options.inclusive,
        drop=options.drop,
    )
    snapshot, now = report.snapshots[options.label.source.table], platform.clock.now()
    if (until := complete_until(options.label, lake, snapshot, now)) is None:
        return labeled_path, report.snapshots
    mature_path = folder / "mature.parquet"
    remarks.sentences += write_mature_rows(
        options.label,
        labeled_path,
        mature_path,
        time_column=options.time_column,
        until=until,
        drop=options.drop,
        splits=splits,
    )
    return mature_path, report.snapshots


def _unlabeled_spine(
    platform: OfflineStores,
    plan: ServicePlan,
    options: JoinOptions,
    folder: Path,
    on_progress: ProgressCallback,
    remarks: ConversionWarnings,
) -> Path:
    """Generates the rows for a range of dates, or converts the given file."""
    spine, lake = options.spine, platform.lake()
    if isinstance(spine, DateRange):
        on_progress("find entities", 0, 0)
        snapshots = None if options.as_of is None else snapshots_as_of(plan, lake, options.as_of)
        date_spine_path = folder / "dated.parquet"
        spine = write_dated_spine(
            plan,
            lake,
            spine,
            date_spine_path,
            options.time_column,
            snapshots,
            inclusive=options.inclusive,
        )
    else:
        full_plan = plan if options.label is None else with_label(plan, options.label)
        if options.window_label is not None:
            full_plan = options.window_label.with_keys(plan)
        typed_path = folder / "typed.parquet"
        spine = cast_spine_file(
            full_plan, spine, options.time_column, options.format, typed_path, remarks
        )
    return spine


def resolve_label(
    library: Library,
    plan: ServicePlan,
    ref: str,
    horizon: int,
    join_columns: tuple[str, ...],
    is_id: bool,
) -> Label:
    """Resolves a ``source:column`` reference to a label.

    ``join_columns`` lists the join columns, and defaults to the plan's entity keys. Raises BadInput
    if the source contains none of those keys.
    """
    name, colon, column = ref.partition(":")
    if not (name and colon and column):
        raise BadInput(f"{ref!r} is not a valid label reference", "Use the format source:column.")
    source = library.source(name)
    join_columns = join_columns or tuple(key for key in plan.key_columns if key in source.columns)
    if not join_columns:
        raise BadInput(
            f"source {name!r} contains none of the key columns {', '.join(plan.key_columns)}",
            "Pass --label-on with the columns that the source shares with the spine.",
        )
    return Label(source, column, horizon, join_columns, is_id)


def create_set(
    platform: MetadataAndLake,
    plan: ServicePlan,
    options: JoinOptions,
    splits: Mapping[str, Split],
    advance: ProgressCallback,
) -> CreatedTrainingSet:
    """Runs a point-in-time join and stores the result as a training set."""
    wait_for_erasures(platform.home)
    lake, folder = platform.lake(), platform.home.training_sets
    with staging_folder(folder) as scratch:
        remarks = ConversionWarnings()
        spine, label_snapshots = _build_spine(
            platform, plan, options, scratch, advance, remarks, splits
        )
        findings: list[Finding] = []

        def approve(new_set: TrainingSet) -> None:
            snapshots = {**label_snapshots, **new_set.snapshots}
            findings[:] = [
                *remarks.messages(),
                *bad_value_remarks(plan, read_bad_values(Path(new_set.folder)), new_set.rows),
                *_join_warnings(platform, plan, options, new_set.spine, new_set.path, snapshots),
                *split_remarks(new_set, plan),
            ]
            stop_on_errors(findings, "no training set was stored")

        training_set = build_training_set(
            plan,
            lake,
            spine,
            folder,
            time_column=options.time_column,
            inclusive=options.inclusive,
            splits=splits,
            join=create_join(platform, advance),
            clock=platform.clock,
            approve=approve,
        )
    record_origin(Path(training_set.folder), _label_origin(options))
    result: CreatedTrainingSet = {
        **training_set_record(training_set),
        "findings": [],
    }
    return with_findings(result, findings)


def _join_warnings(
    platform: MetadataAndLake,
    plan: ServicePlan,
    options: JoinOptions,
    spine: Path,
    result_path: Path,
    snapshots: Mapping[str, int],
) -> Iterator[Finding]:
    """Yields warnings about potentially misleading join results."""
    if options.as_of is not None:
        empty_tables = [
            table
            for table, snapshot_id in snapshots.items()
            if not snapshot_id and is_lake_table(table)
        ]
        yield from (
            Finding(
                "empty-features",
                f"{table} was not loaded yet at {format_time(options.as_of)}.",
                subject=table,
            )
            for table in empty_tables
        )
    string_keys = [name for name, dtype in plan.key_columns.items() if dtype == "str"]
    if string_keys and not isinstance(options.spine, DateRange):
        keys = (
            batch.select(string_keys) for batch in read_result_batches(result_path, string_keys)
        )
        yield from key_spelling_remarks(keys, "the spine")
    if isinstance(options.spine, DateRange) and all(v.view.source.has_facts for v in plan.views):
        yield Finding(
            "hindsight",
            "These sources have no event times, so rows are generated at every timestamp for "
            "each initially loaded entity, even before the entity existed",
            "Add an event-based view, or pass a spine.",
        )
    yield from empty_feature_remarks(plan, result_path)
    plans = [plan] if options.label is None else [plan, label_plan(options.label)]
    ranges = external_ranges(plans, spine, options.time_column)
    yield from join_constant_remarks(plan, result_path, platform.lake(), snapshots, ranges)
    if options.label is not None:
        yield from label_remarks(options.label, result_path, platform.lake(), snapshots)
        if not options.inclusive:
            snapshot = snapshots[options.label.source.table]
            yield from horizon_remarks(options.label, platform.lake(), snapshot)
        elif not options.label.is_id:
            yield Finding(
                "row-selection",
                "With --inclusive, events at a row's timestamp count as features, not labels.",
            )
    label_source = None if options.label is None else options.label.source
    yield from expired_join_warnings(
        platform, plan, spine, options.time_column, snapshots, label_source
    )
    labeled_plan = plan if options.label is None else with_label(plan, options.label)
    yield from derived_table_warnings(
        platform, (each.view.source for each in labeled_plan.views), snapshots
    )
    yield from stored_data_remarks(
        (each.view for each in labeled_plan.views), platform.lake(), snapshots, ranges=ranges
    )


def _label_origin(options: JoinOptions) -> RowLineage:
    """Returns the source table and columns that a training set's label was copied from."""
    if options.window_label is not None:
        return options.window_label.origin()
    if (label := options.label) is None:
        return RowLineage()
    value = {label.name: label.column} if isinstance(label.column, str) else {}
    return RowLineage(label.source.table, {name: name for name in label.on} | value)


def find_set(home: Home, set_id: str) -> TrainingSet:
    """Finds a training set by id or id prefix. Raises NotFound, or BadInput if ambiguous."""
    all_sets = list_training_sets(home.training_sets)
    matches = [each for each in all_sets if set_id and each.id.startswith(set_id)]
    if len(matches) > 1:
        raise BadInput(
            f"{len(matches)} training set ids start with {set_id}", "Use a longer prefix."
        )
    if not matches:
        hint = did_you_mean(set_id, [each.id for each in all_sets], "training sets")
        raise NotFound(f"training set {set_id!r} not found", hint)
    return matches[0]


def rebuild_set(
    platform: OfflineStores, id: str, out: Path | None, advance: ProgressCallback
) -> RebuiltTrainingSet:
    """Rebuilds a training set, into ``out`` if given, and compares it with the original.

    The ``answer`` field is ``bit-equal``, ``erased``, ``gone`` (missing input) or ``different``.
    """
    training_set = find_set(platform.home, id)
    scratch = (
        staging_folder(platform.home.training_sets) if out is None else sibling_scratch_dir(out)
    )
    outcome: RebuildOutcome
    with scratch as folder:
        rebuilt_file = folder / "data.parquet"
        try:
            rebuild_training_set(training_set, rebuilt_file, create_join(platform, advance))
            outcome, reason = "bit-equal", f"{training_set.rows:,} rows, {training_set.digest}"
            if out is not None:
                rebuilt_file.replace(out)
        except Conflict as error:
            outcome, reason = "erased", error.what
        except NotFound as error:
            outcome, reason = "gone", error.what
        except DamagedData as error:
            outcome, reason = "different", error.what
    return {"id": training_set.id, "answer": outcome, "why": reason}


def training_set_record(training_set: TrainingSet) -> TrainingSetRecord:
    """Returns a training set's metadata in JSON-serializable form."""
    record: TrainingSetRecord = {
        "id": training_set.id,
        "service": training_set.service,
        "fingerprint": training_set.fingerprint,
        "rows": training_set.rows,
        "createdAt": format_time(training_set.created_at),
        "erased": training_set.erased,
        "timeColumn": training_set.time_column,
        "inclusive": training_set.inclusive,
        "splits": {name: _serialize_split(split) for name, split in training_set.splits.items()},
        "snapshots": dict(training_set.snapshots),
        "digest": training_set.digest,
        "data": str(training_set.path),
        "spine": str(training_set.spine),
    }
    if inputs := _derived_inputs(training_set):
        record["derivedFrom"] = inputs
    if training_set.tzdata:
        record["tzdata"] = training_set.tzdata
    return record


def _derived_inputs(training_set: TrainingSet) -> dict[str, list[str]]:
    """Maps each derived table behind a training set's features to the tables that it reads."""
    if b'"derived_source"' not in orjson.dumps(training_set.plan):  # parsing a plan is slow
        return {}
    plan: ServicePlan = from_data(training_set.plan)
    sources = derived_sources(with_joined_sources(each.view.source for each in plan.views))
    return {source.table: [each.table for each in source.inputs.values()] for source in sources}


def _serialize_split(split: Split) -> SplitByEntity | SplitByTime:
    if isinstance(split, EntitySplit):
        data: SplitByEntity = {
            "columns": list(split.columns),
            "first": split.first,
            "end": split.end,
        }
        if split.seed:
            data["seed"] = split.seed
        return data
    start, end = (None if timestamp is None else format_time(timestamp) for timestamp in split)
    return {"from": start, "until": end}


def training_time_column(home: Home, set_id: str) -> str:
    """Returns the name of the time in a training set's rows, or "" if they are not here."""
    with suppress(TondoError):
        return load_training_set(home.training_sets / set_id).time_column
    return ""
