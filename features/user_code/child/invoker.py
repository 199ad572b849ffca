"""Calls a function on the rows of a request, and attributes each failure to its row."""

from __future__ import annotations

import os
from array import array
from collections.abc import Callable, Mapping
from opcode import opmap
from typing import Any

from . import containers
from .columns import read_column, write_column
from .protocol import NO_CALL
from .values import WrongResult, are_plain, argument_converter, describe, result_checker

_MAX_TRACEBACKS = 20
"""Formatting a traceback costs as much as hundreds of calls, so later failures get none."""
_MAX_MESSAGE_LENGTH, _MAX_TRACEBACK_LENGTH = 500, 4_000


def describe_error(
    error: BaseException, code_folder: str, with_traceback: bool = True
) -> list[str]:
    """Returns the kind, message and traceback of a failure. Re-raises MemoryError."""
    if isinstance(error, MemoryError):
        raise error
    try:
        text = _printable(str(error)[:_MAX_MESSAGE_LENGTH])
    except Exception:
        text = ""
    if isinstance(error, WrongResult):
        return ["type", text, ""]
    message, trace = f"raised {type(error).__name__}{': ' * bool(text)}{text}", ""
    if with_traceback:
        import traceback

        frames, internal = error.__traceback__, (os.path.dirname(__file__), "<frozen importlib")
        while frames and frames.tb_frame.f_code.co_filename.startswith(internal):
            frames = frames.tb_next
        entries = traceback.format_exception(type(error), error, frames)
        trace = "".join(entry[: 2 * _MAX_MESSAGE_LENGTH] for entry in entries)
        trace = _printable(trace.replace(code_folder + os.sep, "")[-_MAX_TRACEBACK_LENGTH:])
    return ["unavailable" if _is_from_import(error) else "exception", message, trace.rstrip()]


def _is_from_import(error: BaseException) -> bool:
    """Whether a module is missing, or raised any exception while it was imported."""
    entry = error.__traceback__
    while entry is not None:
        code = entry.tb_frame.f_code
        is_statement = entry.tb_lasti >= 0 and code.co_code[entry.tb_lasti] == opmap["IMPORT_NAME"]
        if is_statement or code.co_filename.startswith("<frozen importlib"):
            return True
        entry = entry.tb_next
    return isinstance(error, ImportError)


def _printable(text: str) -> str:
    return text.encode(errors="backslashreplace").decode()


class Invoker:
    """Answers requests for one loaded function, and publishes its ``progress`` to the parent."""

    def __init__(self, function: Callable[..., Any], setup: dict[str, Any], progress: Any) -> None:
        self._function, self._progress = function, progress
        self._is_batch, self._code_folder = setup["is_batch"], setup["code"]
        self._parameters: list[tuple[str, str, bool]] = setup["parameters"]
        self._fields: list[str] = setup["fields"]
        self._result_types: list[str] = setup["result_types"]
        self._batch_size: int | None = setup["batch_size"]
        self._converters = [argument_converter(dtype) for dtype, _, _ in self._parameters]
        self._checkers = [result_checker(dtype) for dtype in self._result_types]
        self._check = self._check_record if self._fields else self._checkers[0]
        self._null = (None,) * len(self._fields) if self._fields else None
        self._failures: dict[int, list[str]] = {}
        self._batches: list[tuple[int, int, str]] = []
        if self._is_batch:  # imports the containers' libraries before any call is timed
            for parameter in self._parameters:
                containers.build_argument([], *parameter)

    def answer(
        self, request: dict[str, Any], buffers: list[Any]
    ) -> tuple[dict[str, Any], list[Any]]:
        """Returns the header and buffers of the reply to a request."""
        self._failures, self._batches = {}, []
        reply: dict[str, Any] = {}
        if "rows" in request:
            reply["rows"], buffers = self._answer_rows(request), []
        else:
            columns = self._answer_columns(request, buffers)
            reply["batches"] = self._batches
            reply["is_arrow"] = [len(column) == 1 for column in columns]
            buffers = [buffer for column in columns for buffer in column]
        if self._failures:
            reply["failures"] = self._failures
        return reply, buffers

    def _answer_rows(self, request: dict[str, Any]) -> list[Any]:
        rows = request["rows"]
        if self._is_batch:
            columns = [list(column) for column in zip(*rows, strict=True)]
            results = self._call_batches(columns, len(rows), request)
        else:
            results = self._call_rows(rows)
        results = results if self._fields else [(result,) for result in results]
        if "list<float>" in self._result_types:
            return [list(map(_compact_floats, row, self._result_types)) for row in results]
        return results

    def _answer_columns(self, request: dict[str, Any], buffers: list[Any]) -> list[list[Any]]:
        row_count, remaining = request["count"], iter(buffers)
        columns = [
            containers.read_arrow(next(remaining)) if is_arrow else read_column(remaining, dtype)
            for (dtype, _, _), is_arrow in zip(self._parameters, request["is_arrow"], strict=True)
        ]
        if self._is_batch:
            results = self._call_batches(columns, row_count, request)
            if isinstance(results, _EncodedColumns):
                return results
        else:
            results = self._call_rows(zip(*columns, strict=True))
        values = map(list, zip(*results, strict=True)) if self._fields else [results]
        return list(map(write_column, values, self._result_types))

    def _call_rows(self, rows: Any) -> list[Any]:
        function = self._convert_and_call if any(self._converters) else self._function
        check, progress, results = self._check, self._progress, []
        progress[1] = 1
        for index, row in enumerate(rows):
            progress[0] = index
            try:
                results.append(check(function(*row)))
            except BaseException as error:  # including sys.exit()
                results.append(self._fail(index, error))
        progress[0] = NO_CALL
        return results

    def _convert_and_call(self, *row: Any) -> Any:
        pairs = zip(self._converters, row, strict=True)
        return self._function(*[convert(value) if convert else value for convert, value in pairs])

    def _call_batches(
        self, columns: list[Any], row_count: int, request: dict[str, Any]
    ) -> list[Any]:
        """Shrinks the batch after a failure, so that even if all rows fail, each costs one call."""
        size = max_size = min(request.get("step") or row_count, self._batch_size or row_count)
        results: list[Any] = []
        while (start := len(results)) < row_count:
            size = min(size, row_count - start)
            try:
                results_by_field = self._call_batch(columns, start, size)
                if "rows" not in request:
                    fields = () if isinstance(results_by_field, tuple) else results_by_field
                    self._batches.append(
                        (start, size, ",".join(map(containers.result_type, fields)))
                    )
                is_whole_reply = size == row_count and "rows" not in request
                if is_whole_reply and (encoded := self._encode(results_by_field)):
                    return encoded
                results += self._check_batch(results_by_field, start)
                size = min(2 * size, max_size)
            except BaseException as error:
                if size == 1 or request.get("exact") or isinstance(error, MemoryError):
                    results += [self._fail(index, error) for index in range(start, start + size)]
                else:
                    size = max(1, size // 4)
            self._progress[0] = NO_CALL
        return results

    def _call_batch(self, columns: list[Any], start: int, size: int) -> Any:
        """Returns a list with a column for each result, or a tuple of records."""
        arguments = [
            containers.build_argument(
                column if size == len(column) else column[start : start + size], *parameter
            )
            for column, parameter in zip(columns, self._parameters, strict=True)
        ]
        self._progress[1], self._progress[0] = size, start
        result = self._function(*arguments)
        fields = containers.split_fields(result, self._fields) if self._fields else [result]
        checked = [containers.check_shape(column, size) for column in fields or [result]]
        self._progress[0] = NO_CALL
        return checked if fields else tuple(containers.result_values(checked[0], ""))

    def _encode(self, columns: Any) -> _EncodedColumns | None:
        if isinstance(columns, tuple):
            return None
        encoded = _EncodedColumns()
        for column, dtype in zip(columns, self._result_types, strict=True):
            buffers = containers.result_buffers(column, dtype) or _encode_plain(column, dtype)
            if buffers is None:
                return None
            encoded.append(buffers)
        return encoded

    def _check_batch(self, columns: Any, start: int) -> list[Any]:
        rows: Any = columns
        if not isinstance(columns, tuple):
            values = list(map(containers.result_values, columns, self._result_types))
            rows = zip(*values, strict=True) if self._fields else values[0]
        results = []
        for index, row in enumerate(rows, start):
            try:
                results.append(self._check(row))
            except Exception as error:
                results.append(self._fail(index, error))
        return results

    def _check_record(self, record: Any) -> Any:
        if record is None:
            return self._null
        try:
            if isinstance(record, Mapping):
                record = [record[name] for name in self._fields]
            elif type(record) is not tuple or len(record) != len(self._fields):
                record = [getattr(record, name) for name in self._fields]
        except KeyError, AttributeError:
            fields = ", ".join(self._fields)
            raise WrongResult(
                f"returned {describe(record)} instead of the fields {fields}"
            ) from None
        return [check(value) for check, value in zip(self._checkers, record, strict=True)]

    def _fail(self, index: int, error: BaseException) -> Any:
        """Records a row's failure and returns its null result."""
        with_traceback = len(self._failures) < _MAX_TRACEBACKS
        self._failures[index] = describe_error(error, self._code_folder, with_traceback)
        return self._null


class _EncodedColumns(list[list[Any]]):
    """The buffers of each result, for a batch whose values needed no separate checks."""


def _encode_plain(column: Any, dtype: str) -> list[Any] | None:
    if not isinstance(column, list):
        return None
    if dtype == "int" and set(map(type, column)) == {int}:
        try:  # packing checks the range much faster than min() and max()
            return write_column(column, dtype)
        except OverflowError:
            return None
    return write_column(column, dtype) if are_plain(column, dtype) else None


def _compact_floats(value: Any, dtype: str) -> Any:
    """Encodes an embedding in hexadecimal, which is many times faster than decimal digits."""
    if dtype != "list<float>" or not value or None in value:
        return value
    total = sum(value)
    return array("d", value).tobytes().hex() if total == total else value  # JSON has only one NaN
