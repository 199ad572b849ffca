"""Generates a project's prepare.py, which applies init's preparation steps to new data."""

from __future__ import annotations

import builtins
import inspect
import keyword
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from tondo.app.starter.service.draft import prepare_checks, prepare_functions
from tondo.app.starter.service.draft.preparing import unused_name
from tondo.app.starter.service.draft.reading_options import render_format_options
from tondo.app.starter.service.draft.row_keys import infer_row_key
from tondo.app.starter.service.draft.source_text import MAX_LINE_WIDTH, to_feature_name, to_literal
from tondo.app.starter.service.draft.steps import (
    AddConstant,
    AddPeriodEnd,
    AddRowNumber,
    AddTime,
    AddTimeOfDay,
    AggregateByKey,
    CastKey,
    ConvertToFlag,
    DropDuplicates,
    DropLaterRows,
    FillStartDates,
    JoinColumns,
    ReadFiles,
    Step,
    Steps,
)
from tondo.app.starter.service.draft.tables import Table

RAW_FOLDER = "raw"
"""The project folder that holds the input files for prepare.py."""
_FUNCTION_SOURCES = {
    name: inspect.getsource(function)
    for module in (prepare_functions, prepare_checks)
    for name, function in vars(module).items()
    if inspect.isfunction(function) and function.__module__ == module.__name__
}
_RESERVED_NAMES = {
    *keyword.kwlist,
    *dir(builtins),
    *_FUNCTION_SOURCES,
    "folder",
    "pa",
    "pc",
    "pq",
    "prepare",
}
_RESERVED_NAMES |= {"UTC", "datetime", "timedelta", "month_number", "read_files"}
_TIME_IMPORTS = {
    "datetime": "from datetime import UTC, datetime, timedelta\n",
    "months": "month_number, ",
}


class PrepareFile:
    """The generated prepare.py script and its test.

    ``original_tables`` are the tables as read, and ``distinct_tables`` are the deduplicated tables.
    ``files`` maps paths to source code. ``inputs`` are the tables that the script reads.
    """

    def __init__(
        self,
        prepared_tables: Sequence[Table],
        original_tables: Sequence[Table],
        distinct_tables: Sequence[Table],
    ) -> None:
        self.inputs: list[Table] = []
        self._original_tables = {table.name: table for table in original_tables}
        self._distinct_tables = {table.steps: table for table in distinct_tables}
        self._group_keys = dict(
            pair for table in prepared_tables for pair in _group_keys(table.steps)
        )
        self._variables: dict[Steps, str] = {}
        self._lines: list[str] = []
        self._called_functions = {"check_files"}
        results = [
            f"{to_literal(table.name)}: {self._emit_steps(table.steps)}"
            for table in prepared_tables
        ]
        self._lines.append(_format_bracketed("return {", results, "}"))
        names = _format_list("tables", [*dict.fromkeys(table.name for table in self.inputs)])
        self._lines.insert(0, _format_bracketed("check_files(", ["folder", names], ")"))
        self._called_functions = _include_callees(self._called_functions)
        script = _SCRIPT_TEMPLATE.format(
            **{
                n: line if "add_time" in self._called_functions else ""
                for n, line in _TIME_IMPORTS.items()
            },
            inputs=", ".join(table.name for table in self.inputs),
            body="\n".join(f"    {line}" for text in self._lines for line in text.split("\n")),
            functions="\n\n".join(
                text for n, text in _FUNCTION_SOURCES.items() if n in self._called_functions
            ),
        )
        self.files = {"prepare.py": script, "test_prepare.py": _TEST_TEMPLATE}

    def _emit_steps(self, steps: Steps) -> str:
        """Emits code for any steps not yet emitted and returns the result's variable name."""
        if steps not in self._variables:
            rows = self._emit_steps(steps[:-1]) if steps[1:] else "folder"
            table = _table_name(steps)
            function, suffix, arguments = self._call(steps[-1], table)
            name = unused_name(
                f"{to_feature_name(table)}{suffix}", {*_RESERVED_NAMES, *self._variables.values()}
            )
            self._variables[steps] = name
            self._called_functions.add(function)
            self._lines.append(_format_bracketed(f"{name} = {function}(", [rows, *arguments], ")"))
            for check, arguments in self._checks_after_steps(steps):
                self._called_functions.add(check)
                self._lines.append(
                    _format_bracketed(f"{check}(", [name, to_literal(table), *arguments], ")")
                )
        return self._variables[steps]

    def _checks_after_steps(self, steps: Steps) -> Iterator[tuple[str, list[str]]]:
        """Yields the name and extra arguments of each check to run after ``steps``."""
        if steps in self._distinct_tables:
            columns, duplicate_count = infer_row_key(self._distinct_tables[steps])
            extra_arguments = [f"expected={duplicate_count}"] if duplicate_count else []
            yield "check_repeats", [_format_list("columns", columns), *extra_arguments]
        if isinstance(steps[-1], AddTime | AddTimeOfDay):
            yield "check_blanks", [to_literal(steps[-1].column)]

    def _call(self, step: Step, table_name: str) -> tuple[str, str, list[str]]:
        """Returns a step's function name, result variable suffix and extra arguments."""
        match step:
            case ReadFiles(name, same, per_file):
                table = self._original_tables[name]
                self.inputs.append(table)
                options = [text.replace("\n    ", "\n") for text in render_format_options(table)]
                list_options = {"same": same, "per_file": per_file}
                if set(keys := self._group_keys.get(name, ())) <= set(table.columns):
                    list_options["added_up_by"] = keys
                options[:0] = [
                    _format_list(option, names) for option, names in list_options.items() if names
                ]
                arguments = [to_literal(name), _format_dict("schema", table.schema()), *options]
                return "read", "", arguments
            case DropDuplicates(names):
                return "drop_duplicates", "_distinct_tables", [_format_list("columns", names)]
            case CastKey(column, dtype):
                return "cast", "_typed", [to_literal(column), to_literal(dtype)]
            case AddConstant(column):
                return "add_constant", "_keyed", [to_literal(column)]
            case AddRowNumber(column):
                return "add_row_number", "_numbered", [to_literal(column)]
            case AddTime(column, parts, zone):
                options = [_format_dict("parts", dict(parts)), *_format_keywords(zone=zone)]
                return "add_time", "_timed", [to_literal(column), *options]
            case AddTimeOfDay(column, clock, zone):
                options = _format_keywords(clock=clock, zone=zone)
                return "add_time_of_day", "_timed", [to_literal(column), *options]
            case FillStartDates(column):
                return "fill_start", "_with_start", [to_literal(column)]
            case ConvertToFlag(column, mark):
                return "mark_filled", "_marked", [to_literal(column), *_format_keywords(mark=mark)]
            case AddPeriodEnd(column, start, period, zone):
                options = _format_keywords(start=start, period=period, zone=zone)
                return "add_period_end", "_with_end", [to_literal(column), *options]
            case JoinColumns(other, on, columns):
                options = [
                    to_literal(_table_name(other)),
                    _format_dict("on", dict(on)),
                    _format_dict("columns", dict(columns)),
                ]
                return "look_up", "_joined", [self._emit_steps(other), *options]
            case DropLaterRows(other, on, time, other_time):
                options = [to_literal(_table_name(other)), _format_dict("on", dict(on))]
                options += _format_keywords(time=time, other_time=other_time)
                return "drop_later", "_in_time", [self._emit_steps(other), *options]
            case AggregateByKey(keys, totals):
                options = [f"keys={to_literal(keys)}", _format_dict("totals", dict(totals))]
                return "add_up", "_summary", [to_literal(table_name), *options]


def _table_name(steps: Steps) -> str:
    return steps[0].table if isinstance(steps[0], ReadFiles) else ""


def _group_keys(steps: Steps) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yields the name and group-by keys of each table that the steps aggregate."""
    for step in steps:
        if isinstance(step, AggregateByKey):
            yield _table_name(steps), step.keys
        elif isinstance(step, JoinColumns):
            yield from _group_keys(step.other)


def _include_callees(names: set[str]) -> set[str]:
    """Returns the given function names plus every function that they call, transitively."""
    calls = re.findall(
        r"(?<![.\w])(\w+)\((?!\))", "".join(_FUNCTION_SOURCES[name] for name in names)
    )
    reachable_names = names | (set(calls) & set(_FUNCTION_SOURCES))
    return names if reachable_names == names else _include_callees(reachable_names)


def _format_keywords(**arguments: str) -> list[str]:
    return [f"{name}={to_literal(value)}" for name, value in arguments.items()]


def _format_list(name: str, items: Sequence[str]) -> str:
    return _format_bracketed(f"{name}=[", map(to_literal, items), "]")


def _format_dict(name: str, entries: Mapping[str, str | tuple[str, ...]]) -> str:
    pairs = [f"{to_literal(key)}: {_format_value(value)}" for key, value in entries.items()]
    return _format_bracketed(f"{name}={{", pairs, "}")


def _format_value(value: str | tuple[str, ...]) -> str:
    if isinstance(value, str):
        return to_literal(value)
    return f"({', '.join(map(to_literal, value))}{'' if value[1:] else ','})"


def _format_bracketed(prefix: str, items: Iterable[str], suffix: str) -> str:
    """Formats bracketed items on one line if they fit, or else one per line."""
    items = list(items)
    line = f"{prefix}{', '.join(items)}{suffix}"
    if len(line) <= MAX_LINE_WIDTH and "\n" not in line:
        return line
    lines = [f"    {part}" for item in items for part in f"{item},".split("\n")]
    return "\n".join([prefix, *lines, suffix])


_SCRIPT_TEMPLATE = '''\
"""Prepares the tables that definitions.py reads from: {inputs}.

    python prepare.py [FROM [TO]]

FROM (default: raw) has a file or a folder named after each of these tables. It must have all rows
that are looked up or added up, not only the new ones. Load the files in TO (default: data) with
`tondo features ingest`.
"""

import sys
{datetime}from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.preparing import TondoError, {months}read_files

PROJECT = Path(__file__).parent


def prepare(folder: Path) -> dict[str, pa.Table]:
    """The prepared tables by name."""
{body}


{functions}

if __name__ == "__main__":
    source = Path(sys.argv[1]) if sys.argv[1:] else PROJECT / "raw"
    target = Path(sys.argv[2]) if sys.argv[2:] else PROJECT / "data"
    try:
        tables = prepare(source)
    except TondoError as error:
        sys.exit(f"Error: {{error}}")
    target.mkdir(parents=True, exist_ok=True)
    for name, table in tables.items():
        pq.write_table(table, target / f"{{name}}.parquet")
        print(f"Wrote {{len(table):,}} rows to {{target / name}}.parquet")
'''
_TEST_TEMPLATE = '''\
"""A test of prepare.py. Run it with pytest."""

import pyarrow.parquet as pq
import pytest
from prepare import PROJECT, prepare


@pytest.mark.skipif(not (PROJECT / "raw").exists(), reason="the data is not in Git")
def test_the_prepared_tables_are_up_to_date() -> None:
    """The tables in data/ are what prepare.py makes of the files in raw/."""
    for name, table in prepare(PROJECT / "raw").items():
        stored = pq.read_table(PROJECT / "data" / f"{name}.parquet")
        assert table.column_names == stored.column_names
        for column in table.column_names:
            values, expected = table[column].to_pylist(), stored[column].to_pylist()
            if table[column].type == "double":
                expected = pytest.approx(expected, nan_ok=True)
            assert values == expected, f"{name}.{column}"
'''
