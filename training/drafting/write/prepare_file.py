"""Generates a project's prepare.py, which applies init's preparation steps to new data."""

from __future__ import annotations

import ast
import builtins
import inspect
import keyword
import re
from collections.abc import Iterator, Sequence
from typing import Any

from tondo.training.drafting.feature_names import to_feature_name
from tondo.training.drafting.steps import functions, script_checks
from tondo.training.drafting.steps.running import unused_name
from tondo.training.drafting.tables import Step, Table
from tondo.training.drafting.write.row_keys import infer_row_key
from tondo.training.writing.layout import format_statement
from tondo.training.writing.modules import Module
from tondo.training.writing.values import SyntaxWriter

RAW_FOLDER = "raw"
"""The project folder that holds the input files for prepare.py."""
_FUNCTION_SOURCES = {
    name: inspect.getsource(function)
    for module in (functions, script_checks)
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
_FOLDER = ast.Name("folder")
Steps = tuple[Step, ...]
_SUFFIXES = {
    "add_constant": "_keyed",
    "add_period_end": "_with_end",
    "add_row_number": "_numbered",
    "add_time": "_timed",
    "add_time_of_day": "_timed",
    "add_up": "_summary",
    "cast": "_typed",
    "drop_duplicates": "_distinct",
    "drop_later": "_in_time",
    "drop_marked": "_valid",
    "fill_start": "_with_start",
    "look_up": "_joined",
    "mark_filled": "_marked",
}
"""The end of the variable that gets each function's result."""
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
        self._variables: dict[Steps, ast.Name] = {}
        self._writer, self._statements = SyntaxWriter(Module("")), list[ast.stmt]()
        self._called_functions: set[str] = set()
        results = {table.name: self._emit_steps(table.steps) for table in prepared_tables}
        names = [*dict.fromkeys(table.name for table in self.inputs)]
        function: Any = ast.parse(_PREPARE_HEADER).body[0]
        function.body += [
            ast.Expr(self._call("check_files", _FOLDER, tables=names)),
            *self._statements,
            ast.Return(self._writer.write(results)),
        ]
        self._called_functions = _include_callees(self._called_functions)
        script = _SCRIPT_TEMPLATE.format(
            **{
                n: line if "add_time" in self._called_functions else ""
                for n, line in _TIME_IMPORTS.items()
            },
            inputs=", ".join(table.name for table in self.inputs),
            prepare=format_statement(function),
            functions="\n\n".join(
                text for n, text in _FUNCTION_SOURCES.items() if n in self._called_functions
            ),
        )
        self.files = {"prepare.py": script, "test_prepare.py": _TEST_TEMPLATE}

    def _emit_steps(self, steps: Steps) -> ast.Name:
        """Emits code for any steps not yet emitted and returns the result's variable."""
        if steps in self._variables:
            return self._variables[steps]
        step, table = steps[-1], steps[0].arguments["name"]
        inputs = [self._emit_steps(each) for each in (steps[:-1], step.other) if each]
        stem = f"{to_feature_name(table)}{_SUFFIXES.get(step.function, '')}"
        used_names = {*_RESERVED_NAMES, *(each.id for each in self._variables.values())}
        result = self._variables[steps] = ast.Name(unused_name(stem, used_names))
        call = self._call(step.function, *inputs, **step.arguments) if inputs else self._read(step)
        self._statements.append(ast.Assign([result], call))
        if steps in self._distinct_tables:
            columns, count = infer_row_key(self._distinct_tables[steps])
            options = {"columns": columns, **({"expected": count} if count else {})}
            self._statements.append(ast.Expr(self._call("check_repeats", result, table, **options)))
        if step.function in ("add_time", "add_time_of_day"):
            check = self._call("check_blanks", result, table, step.arguments["column"])
            self._statements.append(ast.Expr(check))
        return result

    def _call(self, function: str, /, *args: Any, **options: Any) -> ast.Call:
        self._called_functions.add(function)
        options = {
            n: [*value] if isinstance(value, tuple) else value for n, value in options.items()
        }
        return self._writer.call(ast.Name(function), *args, **options)

    def _read(self, step: Step) -> ast.Call:
        table = self._original_tables[step.arguments["name"]]
        self.inputs.append(table)
        keys = self._group_keys.get(table.name, ())
        lists = {
            "per_file": step.arguments.get("per_file"),
            "added_up_by": set(keys) <= set(table.columns) and keys,
        }
        options = {name: values for name, values in lists.items() if values}
        options |= table.format.given()
        return self._call(step.function, _FOLDER, table.name, schema=table.schema(), **options)


def _group_keys(steps: Steps) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yields the name and group-by keys of each table that the steps aggregate."""
    for step in steps:
        if step.function == "add_up":
            yield steps[0].arguments["name"], step.arguments["keys"]
        yield from _group_keys(step.other)


def _include_callees(names: set[str]) -> set[str]:
    """Returns the given function names plus every function that they call, transitively."""
    calls = re.findall(
        r"(?<![.\w])(\w+)\((?!\))", "".join(_FUNCTION_SOURCES[name] for name in names)
    )
    reachable_names = names | (set(calls) & set(_FUNCTION_SOURCES))
    return names if reachable_names == names else _include_callees(reachable_names)


_PREPARE_HEADER = '''\
def prepare(folder: Path) -> dict[str, pa.Table]:
    """The prepared tables by name."""
'''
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


{prepare}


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
