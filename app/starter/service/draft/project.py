"""Implements ``tondo init --data``, which generates a project from the user's data."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.assumptions import ASSUMPTIONS_HEADING
from tondo.app.starter.service.draft.calendar_features import calendar_notes
from tondo.app.starter.service.draft.choices import DraftChoices, choose_features_and_split
from tondo.app.starter.service.draft.coverage import coverage_notes
from tondo.app.starter.service.draft.damaged_cells import REEXPORT_HINT
from tondo.app.starter.service.draft.dominant_keys import dominant_key_notes
from tondo.app.starter.service.draft.duplicates import without_duplicates
from tondo.app.starter.service.draft.early_rows import mixed_zone_notes
from tondo.app.starter.service.draft.events.choices import choose_event_features
from tondo.app.starter.service.draft.events.notes import data_notes, label_notes
from tondo.app.starter.service.draft.events.options import (
    SUM_PREFIX,
    reject_column_options,
    reject_duration_as_scope,
)
from tondo.app.starter.service.draft.events.roles import find_event_table
from tondo.app.starter.service.draft.events.writing import generate_event_files
from tondo.app.starter.service.draft.file_names import file_name_notes
from tondo.app.starter.service.draft.future_times import future_time_notes
from tondo.app.starter.service.draft.guidance import (
    PromptCallback,
    resolve_init_options,
    skip_prompt,
    split_names,
)
from tondo.app.starter.service.draft.key_options import with_key_options
from tondo.app.starter.service.draft.label_options import with_blanks_as_no
from tondo.app.starter.service.draft.open_periods import fill_period_starts
from tondo.app.starter.service.draft.outcomes import Outcome, output_type_notes
from tondo.app.starter.service.draft.overlaps import deduplicate_across_files
from tondo.app.starter.service.draft.pending_labels import pending_label_notes
from tondo.app.starter.service.draft.prepare_file import RAW_FOLDER, PrepareFile
from tondo.app.starter.service.draft.qualifiers import qualifier_notes
from tondo.app.starter.service.draft.restarting_ids import prefix_restarting_ids
from tondo.app.starter.service.draft.revised_rows import revised_row_notes
from tondo.app.starter.service.draft.row_counts import gap_note, incomplete_row_notes
from tondo.app.starter.service.draft.sentinels import early_time_notes, sentinel_notes
from tondo.app.starter.service.draft.source_text import to_feature_name
from tondo.app.starter.service.draft.tables import Table, read_tables
from tondo.app.starter.service.draft.target_option import find_label_column, resolve_event_options
from tondo.app.starter.service.draft.text_features import text_feature_notes
from tondo.app.starter.service.draft.time_option import resolve_time_options, time_option_columns
from tondo.app.starter.service.draft.total_rows import total_row_notes
from tondo.app.starter.service.draft.unread_input import unread_file_notes
from tondo.app.starter.service.draft.writing import generate_files
from tondo.app.starter.service.gitignore import write_gitignore
from tondo.features.durations import duration
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.names import normalize_name

_OUTPUT_DESCRIPTIONS = {
    "probability": "The probability that {} is {}",
    "classes": "Which {} it is",
    "value": "The value of {}",
}


@dataclass(frozen=True, slots=True)
class DraftReport:
    """The notes on a drafted project, which iteration yields, and the commands to run next."""

    notes: Sequence[str]
    commands: Sequence[str]

    def __iter__(self) -> Iterator[str]:
        return iter(self.notes)


def draft_project(
    folder: Path,
    name: str,
    data: Sequence[Path],
    predict: str,
    *,
    format: Format,
    ahead: int = 0,
    time: str | Sequence[str] = (),
    key: str | Sequence[str] = (),
    link: str | Sequence[str] = (),
    keep: str | Sequence[str] = (),
    within: str | Sequence[str] = (),
    ids: str | Sequence[str] = (),
    duplicates: str | Sequence[str] = (),
    ask: PromptCallback = skip_prompt,
    answer: str = "",
    blank_is_no: bool = False,
    horizon: int = 0,
    every: str = "",
    where: str | Sequence[str] = (),
) -> DraftReport:
    """Generates a project, copies the data into it and returns a report.

    Raises BadInput or NotFound before writing anything if the input is invalid.

    Args:
        time: The event time column or its parts (``year,month``), ``none`` or ``TABLE=none``.
        key: The entity key columns.
        link: Join conditions, such as ``orders.buyer=people.id``.
        keep: Columns or tables that look like leaks but are known at prediction time.
        within: The scope of an id, such as ``customer_id=store`` or ``order_id=file``.
        ids: Numeric columns to treat as identifiers.
        duplicates: ``TABLE=drop`` or ``TABLE=keep``.
        answer: The output type for an integer label, ``classes`` or ``value``.
        blank_is_no: Whether a blank label means the negative class.
        horizon: The window (µs) of a label that is computed from events. ``predict`` is then
            ``event``, ``churn``, ``count`` or ``sum:COLUMN``.
        every: The time between an entity's rows, such as ``7d``, or ``event``.
        where: Conditions on the events that count for the label, such as ``type=purchase``.
    """
    reject_duration_as_scope(_as_sequence(within))
    time_options = [text for text in _as_sequence(time) if text]
    id_columns = split_names(_as_sequence(ids))
    # A summed column must not be mistaken for times.
    label_column = predict.partition(SUM_PREFIX)[2] if horizon else predict
    tables = read_tables(data, format, time_option_columns(time_options), label_column, id_columns)
    # Before the project is written, as it may be inside a folder of the data.
    paths = [file for table in tables for file in table.files]
    file_notes = [*unread_file_notes(data, paths), *_unused_option_notes(format, paths, tables)]
    key_names = [normalize_name(column) for column in split_names(_as_sequence(key))]
    event_options = resolve_event_options(
        tables, predict, key_names, horizon, every, _as_sequence(where)
    )
    if event_options:
        reject_column_options(ahead=ahead, answer=answer, blank_is_no=blank_is_no)
        target = find_event_table(tables, event_options, key_names).name, ""
    else:
        target = find_label_column(tables, predict, key_names, ask, ahead=ahead)
    main, label = target
    guidance = resolve_init_options(
        tables,
        target,
        key=_as_sequence(key),
        link=_as_sequence(link),
        keep=_as_sequence(keep),
        ask=ask,
    )
    guidance = replace(guidance, answer=answer)
    guidance = with_key_options(
        guidance,
        tables,
        target,
        within=_as_sequence(within),
        ids=_as_sequence(ids),
        duplicates=_as_sequence(duplicates),
    )
    original_tables = tables
    tables = prefix_restarting_ids(tables, target, guidance)
    tables = [deduplicate_across_files(t, guidance, is_main=t.name == main) for t in tables]
    tables = distinct_tables = [without_duplicates(table, guidance) for table in tables]
    tables = [t if t.name == main else fill_period_starts(t) for t in tables]
    tables, time_choice = resolve_time_options(
        time_options, tables, target, guidance, is_forecast=ahead > 0
    )
    if event_options:
        events = choose_event_features(tables, main, event_options, time_choice, guidance)
        choices, generated_files = events.draft, generate_event_files(name, events)
        choice_notes = [*label_notes(events), *_feature_notes(choices), *data_notes(events)]
        months = events.label.months(events.sample.backtest_step)
        backtest_step = f"{months}mo" if months else duration(events.sample.backtest_step)
    else:
        tables = [
            with_blanks_as_no(table, label, guidance, is_requested=blank_is_no)
            if table.name == main
            else table
            for table in tables
        ]
        choices = choose_features_and_split(tables, target, ahead, time_choice, guidance)
        generated_files = generate_files(name, choices, describe_prediction(choices.outcome))
        choice_notes = [*_label_column_notes(choices, has_answer=bool(answer))]
        backtest_step = ""
    _reject_scientific_keys(choices)
    _require_ascii_source_names(choices)
    prepared_tables = [t for t, _ in choices.sources().values() if t.name in choices.prepared]
    script = PrepareFile(prepared_tables, original_tables, distinct_tables)
    generated_files |= script.files if prepared_tables else {}
    for path, text in generated_files.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(text, "utf-8")
    write_gitignore(folder, has_own_data=True)
    (folder / "data").mkdir()
    for table, _ in choices.sources().values():
        if table.name in choices.prepared:
            columns = {column.name: column.values for column in table.columns.values()}
            pq.write_table(pa.table(columns), folder / "data" / f"{table.name}.parquet")
        else:
            table.copy_to(folder / "data")
    for table in script.inputs:
        (folder / RAW_FOLDER).mkdir(exist_ok=True)
        table.copy_to(folder / RAW_FOLDER)
    used_tables = [table for table in tables if table.name not in choices.unused]
    lines = [
        *choice_notes,
        *file_notes,
        *_parsing_notes(tables),
        *(note for t in used_tables for note in total_row_notes(t)),
        *(
            note
            for t in original_tables
            if t.name not in choices.unused
            for note in sentinel_notes(t)
        ),
        *(note for t in used_tables for note in revised_row_notes(t, is_main=t.name == main)),
        *dict.fromkeys(qualifier_notes(choices, used_tables)),
        *text_feature_notes(choices),
        *dominant_key_notes(choices),
        *(
            n
            for table, time_column in _event_tables(choices)
            for n in early_time_notes(table, time_column)
        ),
        *mixed_zone_notes(
            [table for table, time_column in choices.sources().values() if time_column]
        ),
        *future_time_notes(choices.sources().values()),
    ]
    if choices.assumptions:
        lines += [ASSUMPTIONS_HEADING, *(f"- {text}" for text in choices.assumptions)]
    commands = ["tondo deploy"]
    if backtest_step:
        family = f"{name}.{choices.outcome.column.name}"
        commands.append(f"tondo backtest {family} --every {backtest_step}")
    return DraftReport(lines, commands)


def _unused_option_notes(
    format: Format, paths: Sequence[Path], tables: Sequence[Table]
) -> Iterator[str]:
    kinds = {data_file(path).kind for path in paths}
    if format.sheet is not None and "workbook" not in kinds:
        yield "--sheet has no effect, because none of the files is a workbook."
    if format.encoding and not kinds & {"csv", "json"}:
        yield "--encoding has no effect, because none of the files is a text file."
    if format.dates and not any("time" in table.schema().values() for table in tables):
        yield "--dates has no effect, because no column is read as dates."


def _event_tables(choices: DraftChoices) -> list[tuple[Table, str]]:
    """Returns each event table with its time column.

    Versioned tables are excluded, since they may legitimately start in 1900.
    """
    names = {choices.main.name, *(history.table.name for history in choices.histories)}
    return [source for name, source in choices.sources().items() if name in names]


def _reject_scientific_keys(choices: DraftChoices) -> None:
    """Raises BadInput for keys in scientific notation, which ingestion would reject."""
    for table, _ in choices.sources().values():
        for name, cell in table.scientific.items():
            if table.schema().get(name) == "int":
                raise BadInput(
                    f"{cell}, but an id in scientific notation may have lost digits", REEXPORT_HINT
                )


def _require_ascii_source_names(choices: DraftChoices) -> None:
    for name, (table, _) in choices.sources().items():
        if not name.isascii():
            raise BadInput(
                f"{name} is not a valid source name: only ASCII is allowed",
                f"Rename {table.path} using only the letters a to z, digits and underscores.",
            )


def _as_sequence(option: str | Sequence[str]) -> Sequence[str]:
    return [option] if isinstance(option, str) else option


def describe_prediction(outcome: Outcome) -> str:
    """Returns a short description of what the model predicts."""
    positive_class = "true" if outcome.happened is None else outcome.happened
    return f"{_OUTPUT_DESCRIPTIONS[outcome.answer].format(outcome.column.name, positive_class)}."


def _label_column_notes(choices: DraftChoices, *, has_answer: bool) -> Iterator[str]:
    main, outcome = choices.main, choices.outcome
    yield (
        f"{to_feature_name(outcome.column.name)}: {describe_prediction(outcome)} Trained on "
        f"{main.name}."
    )
    if choices.time:
        split = "" if choices.by else "; the newest rows are the test set"
        yield f"The event time of {main.name} is {choices.time}{split}. Use --time to change it."
    yield from calendar_notes(main, choices.time)
    yield from _feature_notes(choices)
    if not has_answer:
        yield from output_type_notes(outcome)
    yield from pending_label_notes(choices)
    yield from _excluded_row_notes(choices)
    yield from dict.fromkeys(coverage_notes(choices))


def _feature_notes(choices: DraftChoices) -> Iterator[str]:
    if choices.inputs:
        yield f"Requests supply {', '.join(choices.inputs)}."
    for history in choices.histories:
        keys = " and ".join(history.columns)
        table_histories = [h for h in choices.histories if h.table.name == history.table.name]
        has_roles = sum(sibling.columns == history.columns for sibling in table_histories) > 1
        role = f", joined on {' and '.join(history.keys)}" if has_roles else ""
        yield f"Features use the history of {history.table.name} for the same {keys}{role}."
    for facts in choices.facts:
        features = ", ".join(facts.features) or "the presence"
        as_of_clause = f", as of {facts.time}" if facts.time else ""
        keys = " and ".join(facts.columns)
        yield f"Features include {features} of each {keys} from {facts.table.name}{as_of_clause}."
    for name, changes in choices.prepared.items():
        yield f"Prepared: data/{name}.parquet {', and '.join(changes)}."
    if choices.prepared:
        yield (
            f"To add data later, put files with only the new rows in {RAW_FOLDER}/TABLE/ and run: "
            "python prepare.py"
        )
    for name, reason in choices.left_out.items():
        yield f"Left out: {name}, because {reason}."
    for name, reason in choices.unused.items():
        yield f"Not used: {name}, because {reason}."
    yield from choices.notes


def _excluded_row_notes(choices: DraftChoices) -> Iterator[str]:
    for table, time in choices.sources().values():
        if table.name == choices.main.name:
            required_columns = [choices.outcome.column.name, choices.time, *choices.by]
            yield from incomplete_row_notes(
                choices.main, required_columns, "Excluded from training"
            )
        else:
            yield from incomplete_row_notes(table, [time], "Not counted")
    if choices.gap:
        yield gap_note(choices.main.columns[choices.time], choices.outcome, choices.gap)


def _parsing_notes(tables: Sequence[Table]) -> Iterator[str]:
    for table in tables:
        if not table.is_complete:
            yield (
                f"Only the first {table.rows:,} rows of {table.name} were examined. Check that "
                "the keys, and any dates in model.py, are also valid for the remaining rows."
            )
        if table.zone:
            yield (
                f"Timestamps in {table.name} are read as {table.zone}: see times= in "
                "definitions.py."
            )
        yield from table.notes
        yield from file_name_notes(table)
        for name, reason in table.left_out.items():
            yield f"Not read: {name} of {table.name}: {reason}"
