"""Runs a custom-code model in a dedicated process.

Imports none of Tondo's dependencies but NumPy, because the model may need other versions of them.
Replicas import this module too, and must not need pandas, so functions import that themselves.
"""

from __future__ import annotations

import ctypes
import importlib
import json
import os
import re
import resource
import signal
import struct
import sys
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from socket import socket
from time import process_time_ns
from typing import IO, Any

import numpy as np

METADATA_FILE = "model.json"
"""The metadata file with a model's class, input columns and limits."""
CODE, FILES = "code", "files"
"""The folders for a model's code and data files."""
NUMBER = "number"
"""The column kind for numeric and boolean values."""
INTEGER = "integer"
"""The column kind for integers that stay exact, as ``Int64``."""
DECLARED = "declared"
"""The column kind that preserves value types. Used only by a training check."""
BAD_RESULT_PREFIX = "predict returned"
"""The prefix of errors about a result with the wrong type, shape or names."""
_POSITIVE_CLASS_NAMES = ("1.0", "true", "yes")
_PR_SET_PDEATHSIG = 1
MESSAGE_SIZES = struct.Struct("<QQ")


def frame_of(
    columns: Mapping[str, str], numbers: Any, other_columns: Mapping[str, Sequence[Any]]
) -> Any:
    """Builds a model's input data frame, with NaN for missing values.

    ``columns`` maps column names to kinds. ``numbers`` is a float64 matrix of the numeric columns,
    and ``other_columns`` contains the remaining columns by name.
    """
    import pandas as pd

    names = _column_index(*columns)
    if not other_columns:
        return pd.DataFrame(numbers, columns=names, copy=False)
    positions = iter(range(len(columns)))
    values = {
        index: numbers[:, next(positions)]
        if kind == NUMBER
        else _build_column(other_columns[name], kind)
        for index, (name, kind) in enumerate(columns.items())
    }
    frame = pd.DataFrame(values, copy=False)
    frame.columns = names
    return frame


@lru_cache(16)
def _column_index(*names: str) -> Any:
    """Returns a cached pandas column index, since building it dominates frame creation time."""
    import pandas as pd

    return pd.Index(names)


def _build_column(values: Sequence[Any], kind: str) -> Any:
    if kind == INTEGER:
        import pandas as pd

        return pd.array(values, "Int64")
    array = np.empty(len(values), object)
    for index, value in enumerate(values):
        array[index] = np.nan if value is None else value
    return np.array(array.tolist()) if kind == DECLARED else array


def send(stream: IO[bytes], header: Mapping[str, Any], content: bytes = b"") -> None:
    """Writes a message that consists of a JSON header and a binary payload."""
    text = json.dumps(header).encode()
    stream.write(MESSAGE_SIZES.pack(len(text), len(content)) + text + content)
    stream.flush()


def receive(stream: IO[bytes]) -> tuple[Any, bytes] | None:
    """Reads a message, or returns None at the end of the stream."""
    sizes = stream.read(MESSAGE_SIZES.size)
    if len(sizes) < MESSAGE_SIZES.size:
        return None
    header_size, payload_size = MESSAGE_SIZES.unpack(sizes)
    return json.loads(stream.read(header_size)), stream.read(payload_size)


def _load_model(folder: Path, metadata: Mapping[str, Any]) -> Any:
    """Instantiates the model's class and calls its ``load`` method, if any."""
    with suppress(ImportError):  # Tondo may be on the import path of only the parent
        from tondo.features.user_code.child.short_names import accept_short_names

        accept_short_names()
    sys.path[:0] = [str(folder / CODE / path) for path in metadata["paths"]]
    module, _, name = metadata["class"].partition(":")
    model = getattr(importlib.import_module(module), name)()
    if hasattr(model, "load"):
        model.load(folder / FILES)
    return model


class ModelInvoker:
    """Calls a model and aligns its predictions with the input rows and the output names.

    The model's metadata provides the input ``columns``, the output kind and names (``answer``), and
    optionally the result columns to return (``outputs``). ``result_names`` records the first
    result's column names, or their positions if the columns are unnamed.
    """

    def __init__(self, model: Any, about: Mapping[str, Any]) -> None:
        self._model, self._columns = model, about["columns"]
        self._types = about.get("frame_types")
        self._answer = about.get("answer", {})
        self._outputs: list[str] = about.get("outputs", [])
        self.result_names: list[str] | None = None
        self._follows_index: bool | None = None
        self._column_order_cache: dict[tuple[Any, ...], int | list[int]] = {}

    def predict(self, numbers: Any, others: Mapping[str, Sequence[Any]]) -> Any:
        """Scores a batch of rows; see ``frame_of`` for the arguments."""
        scores, index = self._call_model(numbers, others)
        if index is None:
            return scores
        aligned_scores = scores[np.argsort(index)]
        if self._follows_index is None:
            self._probe_index(numbers, others, scores, aligned_scores)
        return scores if self._follows_index is False else aligned_scores

    def _call_model(
        self, numbers: Any, other_columns: Mapping[str, Sequence[Any]]
    ) -> tuple[Any, Any]:
        """Calls the model and returns its scores, plus their index if the rows were reordered."""
        rows = frame_of(self._columns, numbers.copy(), other_columns)
        result = self._model.predict(rows.astype(self._types) if self._types else rows)
        try:
            return self._parse_result(_to_pandas(result), len(numbers))
        except (IndexError, KeyError, TypeError, ValueError) as error:
            if str(error).startswith(BAD_RESULT_PREFIX):
                raise
            problem = f"a value of type {type(result).__name__} that cannot be read as numbers"
            raise ValueError(
                f"{BAD_RESULT_PREFIX} {problem}: {' '.join(str(error).split())}"
            ) from None

    def _parse_result(self, result: Any, row_count: int) -> tuple[Any, Any]:
        import pandas as pd

        if self.result_names is None:
            self.result_names = _result_names(result)
        if self._outputs and not isinstance(result, pd.DataFrame):
            result = pd.DataFrame(result)
        if not isinstance(result, (pd.Series, pd.DataFrame)):
            _reject_datetimes(result)
            return np.ascontiguousarray(result, np.float64), None
        if isinstance(result, pd.DataFrame):
            columns = tuple(result.columns)
            if columns not in self._column_order_cache:
                self._column_order_cache = {columns: self._select_columns(list(columns))}
            result = result.iloc[:, self._column_order_cache[columns]]
        _reject_datetimes(result)
        scores = np.ascontiguousarray(result.to_numpy(np.float64, na_value=np.nan))
        index = result.index
        if index.is_monotonic_increasing or index.dtype.kind not in "iu":
            return scores, None
        is_permutation = np.array_equal(np.sort(index), np.arange(row_count))
        return scores, index.to_numpy() if is_permutation else None

    def _probe_index(
        self,
        numbers: Any,
        other_columns: Mapping[str, Sequence[Any]],
        scores: Any,
        aligned_scores: Any,
    ) -> None:
        """Scores a single row to determine whether the result's index identifies input rows.

        The index may instead be left over from a merge, after which the code restored the order.
        """
        differences = (
            np.nan_to_num(np.abs(scores - aligned_scores)).reshape(len(scores), -1).max(axis=1)
        )
        row = int(differences.argmax())
        if differences[row]:
            span = slice(row, row + 1)
            single_score, _ = self._call_model(
                numbers[span], {name: v[span] for name, v in other_columns.items()}
            )
            position_error, index_error = (
                np.abs(single_score - candidate[span]).max()
                for candidate in (scores, aligned_scores)
            )
            self._follows_index = not position_error < index_error

    def _select_columns(self, columns: list[Any]) -> int | list[int]:
        """Returns the column index of each output, or a single index for a scalar output."""
        kind, names = self._answer.get("kind"), self._answer.get("names", [])
        column_names = [str(column) for column in columns]
        if self._outputs:
            has_all_outputs = all(name in column_names for name in self._outputs)
            indexes = (
                [column_names.index(name) for name in self._outputs] if has_all_outputs else None
            )
        else:
            indexes = default_columns(column_names, kind, names)
        if indexes is None:
            raise ValueError(
                f"predict returned the columns {', '.join(column_names)}, but the family expects "
                f"{', '.join(self._outputs or names)}: rename the columns, or return an array "
                "in this order"
            )
        return (
            indexes[0] if len(indexes) == 1 and len(names) < 2 and kind != "embedding" else indexes
        )


def default_columns(columns: Sequence[str], kind: str, names: Sequence[str]) -> list[int] | None:
    """Selects result columns for a model that has no configured outputs.

    Returns their indexes, or None if the column names conflict with the expected order.
    """
    all_indexes = list(range(len(columns)))
    if len(names) < 2:
        positive_indexes = [
            i
            for i, column in enumerate(columns)
            if _normalize_name(column) in _POSITIVE_CLASS_NAMES
        ]
        is_binary = kind == "probability" and len(columns) == 2 and len(positive_indexes) == 1
        return positive_indexes if is_binary else all_indexes
    indexes = [find_column(name, columns) for name in names]
    matches = [index for index in indexes if index is not None]
    if len(set(matches)) == len(names):
        return matches
    is_numbered = list(columns) == [str(index) for index in all_indexes]  # as for an array
    is_in_order = all(index in (None, position) for position, index in enumerate(indexes))
    return all_indexes if is_numbered or is_in_order else None


def _result_names(result: Any) -> list[str]:
    import pandas as pd

    if isinstance(result, pd.DataFrame):
        return [str(column) for column in result.columns]
    if isinstance(result, pd.Series) and result.name is not None:
        return [str(result.name)]
    shape = np.shape(result)
    return [str(index) for index in range(shape[1] if len(shape) > 1 else 1)]


def _reject_datetimes(result: Any) -> None:
    """Rejects datetimes and timedeltas, which NumPy would cast to unitless numbers."""
    import pandas as pd

    dtypes = result.dtypes if isinstance(result, pd.DataFrame) else [getattr(result, "dtype", None)]
    if any(getattr(dtype, "kind", "") in ("m", "M") for dtype in dtypes):
        raise ValueError("timestamps and timedeltas are not supported; use total_seconds()")


def _to_pandas(result: Any) -> Any:
    """Converts a result with names or an index to pandas; other results are unchanged."""
    import pandas as pd

    if isinstance(result, np.ndarray) and result.dtype.names:  # a record array, maybe masked
        return pd.DataFrame({name: _to_pandas(result[name].ravel()) for name in result.dtype.names})
    if isinstance(result, tuple) and hasattr(result, "_asdict"):
        return pd.DataFrame(result._asdict())
    if isinstance(result, np.ma.MaskedArray):
        return np.ma.filled(result.astype(np.float64), np.nan)
    if isinstance(result, (np.ndarray, pd.Series, pd.DataFrame)):
        return result
    if isinstance(result, Mapping):  # columns by name, or a number for each row by its index
        is_keyed_by_row = all(np.isscalar(value) for value in result.values())
        return pd.Series(result) if is_keyed_by_row else pd.DataFrame(result)
    if isinstance(result, (list, tuple)) and result:  # rows that name their numbers
        if isinstance(result[0], Mapping) or hasattr(result[0], "_fields"):
            return pd.DataFrame(list(result))
        if isinstance(result[0], pd.Series) and result[0].index.dtype.kind == "O":
            return pd.DataFrame([dict(row) for row in result])
    # Arrow tables and Polars frames.
    if names := getattr(result, "column_names", None) or getattr(result, "columns", None):
        return pd.DataFrame({name: np.asarray(result[name]) for name in names})
    return result


def find_column(name: str, columns: Sequence[Any]) -> int | None:
    """Returns the index of the only column that equals or contains a name, as in ``p_late``."""
    word_pattern = re.compile(rf"(?<![a-z0-9.]){re.escape(name.lower())}(?![a-z0-9.])")
    for is_match in (
        lambda column: str(column) == name,
        lambda column: _normalize_name(column) == _normalize_name(name),
        lambda column: word_pattern.search(str(column).lower()),
    ):
        if matches := [index for index, column in enumerate(columns) if is_match(column)]:
            return matches[0] if len(matches) == 1 else None
    return None


def _normalize_name(name: Any) -> str:
    """Normalizes a name, so that ``True`` equals ``true`` and ``1`` equals ``1.0``."""
    try:
        return repr(float(str(name)))
    except ValueError:
        return str(name).lower()


def _serve(stream: Any, folder: Path) -> None:
    metadata = json.loads((folder / METADATA_FILE).read_bytes())
    try:
        importlib.import_module("pandas")  # now, rather than during the first request
        predictor = ModelInvoker(_load_model(folder, metadata), metadata)
    except BaseException:
        send(stream, {"error": traceback.format_exc()})
        return
    send(stream, {"cpu_ns": process_time_ns()})
    while message := receive(stream):
        header, content = message
        is_first_request = predictor.result_names is None
        try:
            numbers = np.frombuffer(content).reshape(header["rows"], -1)
            scores = predictor.predict(numbers, header["others"])
        except Exception:
            reply, content = {"error": traceback.format_exc()}, b""
        else:
            reply, content = {"shape": scores.shape}, scores.tobytes()
        names = {"names": predictor.result_names} if is_first_request else {}
        send(stream, {**reply, **names, "cpu_ns": process_time_ns()}, content)


def main() -> None:
    """Serves predictions on the socket descriptor in ``argv[1]`` until the socket closes."""
    os.dup2(2, 1)  # send the model's stdout to the log
    with suppress(OSError, AttributeError):  # exit with the parent thread (Linux only)
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    for kind in (
        resource.RLIMIT_DATA,
        resource.RLIMIT_CPU,
    ):  # lift limits set by a validating parent
        with suppress(ValueError, OSError):
            resource.setrlimit(kind, (resource.getrlimit(kind)[1],) * 2)
    with socket(fileno=int(sys.argv[1])) as channel, channel.makefile("rwb") as stream:
        _serve(stream, Path(sys.argv[2]))


if __name__ == "__main__":
    main()
