"""Describes the problems that a trial finds in a function."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from tondo.features.findings import Finding
from tondo.features.user_code.failures import RowFailure
from tondo.features.user_code.messages import RowResult
from tondo.features.user_code.process import Observations
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType
from tondo.features.values.timestamps import from_epoch_micros

_MAX_VALUE_LENGTH = 120
_STATE_HINT = (
    "The result must depend only on the arguments. Keep no state between calls, and seed random "
    "numbers from the arguments."
)
_NORMALIZATIONS = {
    "key_order": "returns a dict with unsorted keys, but other functions, keys() and values() get "
    "them sorted",
    "result_zone": "returns a time in another zone, but expressions and other functions get it "
    "in UTC",
}
HINTS = {
    "always_fails": "Fix the function. If it does not apply to a row, return None.",
    "batch": "A request is a batch of one row, so each result must depend only on its row. For a "
    "mean or a rank, pass an aggregation as an argument. Give parsers a fixed format, as in "
    "pd.to_datetime(…, format=…), and np.vectorize a fixed type, as in otypes=[float].",
    "clock": "Pass the time as an argument: the event's time column, or query_time() outside of "
    "an aggregation.",
    "crash": "Fix the function, or skip such rows with .where() or when().",
    "direct_call": "Configure libraries in load=, add all data that it reads to files=, and read "
    "environment variables outside of the function. If you have removed a setting, restart Python.",
    "exception": "These values will be errors. Return None for such rows, or skip them with "
    ".where() or when().",
    "files": "Add them to files=, so that every machine has the same version.",
    "hash_seed": "Use zlib.crc32() or hashlib instead of hash(), and sort a set before iterating.",
    "key_order": "Return dict(sorted(result.items())), or if the order matters, a list.",
    "leak": "Do not keep data between calls, or bound it, as with functools.lru_cache. The process "
    "is restarted whenever it nears its memory limit.",
    "memory": "Use less memory, or raise memory=.",
    "missing_files": "Add them to files=, and open them by that relative path.",
    "network": "Its results can change without a new version. Add the data to files=, or load it "
    "as a source.",
    "order": _STATE_HINT,
    "process": _STATE_HINT + " In load=, use a fixed seed.",
    "programs": "Every machine needs the same version of them. Prefer a package in requirements=.",
    "repeat": _STATE_HINT,
    "result_zone": "Return astimezone(UTC), and name the zone where the time is read, or return "
    "the local hour or date itself.",
    "rounding": "Only the last digits differ, which is typical of matrix products and padding. "
    "Compute row by row (batch_size=1), or in a derived table.",
    "time_zone": "Functions always run in UTC. Name the zone, as in astimezone(ZoneInfo(…)).",
    "timeout": "Fix the function or raise time_limit=. Move slow imports and setup to load=.",
    "type": "Convert the result, or change its declared type.",
    "variables": "Read them outside of the function and of the modules that it imports, so that "
    "their values are stored with it.",
}


_KINDS_BY_CODE = {
    "function-batch": ("batch", "rounding"),
    "function-clock": ("clock",),
    "function-environment": ("files", "missing_files", "network", "programs", "variables"),
    "function-fails": ("always_fails", "crash", "exception", "memory", "timeout"),
    "function-key-order": ("key_order",),
    "function-lost-state": ("direct_call",),
    "function-memory-leak": ("leak",),
    "function-not-deterministic": ("hash_seed", "order", "process", "repeat"),
    "function-time-zone": ("result_zone", "time_zone"),
    "function-unusable": ("type",),
}


def finding(kind: str, message: str) -> Finding:
    """Returns a finding with the code and the hint for a kind of problem."""
    code = next(code for code, kinds in _KINDS_BY_CODE.items() if kind in kinds)
    return Finding(code, message, HINTS[kind])


def dependency_findings(spec: FunctionSpec, observations: Observations) -> Iterator[Finding]:
    """Yields a warning for each kind of outside state that the function used, except the clock."""
    for kind, action, names in (
        ("files", "reads files that are not stored with it", observations.files),
        ("network", "uses the network", observations.hosts),
        ("programs", "runs other programs", observations.programs),
        (
            "missing_files",
            "looks for files that are not stored with it",
            observations.missing_files,
        ),
        ("variables", "reads environment variables that it does not get", observations.variables),
    ):
        if names:
            yield finding(kind, f"function {spec.name} {action}: {', '.join(map(repr, names))}")


def normalization_findings(spec: FunctionSpec, observations: Observations) -> Iterator[Finding]:
    """Yields a warning for each way in which stored results differ from the returned objects."""
    for kind in observations.normalizations:
        yield finding(kind, f"function {spec.name} {_NORMALIZATIONS[kind]}")


def format_call(spec: FunctionSpec, dtypes: Sequence[DType], row: Sequence[Any]) -> str:
    """Formats a row as a call, such as ``browser(agent='curl')``."""
    values = zip(spec.parameters, map(_format_value, row, dtypes), strict=True)
    return f"{spec.name}({', '.join(f'{parameter.name}={text}' for parameter, text in values)})"


def format_difference(
    spec: FunctionSpec, first: RowResult, second: RowResult
) -> tuple[str, str, str]:
    """Returns a subscript that selects the first difference, and the two values there."""
    if isinstance(first, RowFailure) or isinstance(second, RowFailure):
        return "", _format_result(spec, first), _format_result(spec, second)
    index = _first_difference(first, second)
    field, left, right = spec.results[index], first[index], second[index]
    subscript = f"[{field.name!r}]" if field.name else ""
    if isinstance(left, list) and isinstance(right, list) and len(left) == len(right):
        index = _first_difference(left, right)
        subscript, left, right = f"{subscript}[{index}]", left[index], right[index]
    return subscript, _format_value(left, field.dtype), _format_value(right, field.dtype)


def differ_clearly(first: RowResult, second: RowResult) -> bool:
    """Returns whether results differ in more than their last digits. All failures are equal."""
    if isinstance(first, RowFailure) and isinstance(second, RowFailure):
        return False
    return not is_rounding_difference(first, second, tolerance=1e-6)


def is_rounding_difference(first: Any, second: Any, tolerance: float = 0.0) -> bool:
    """Returns whether two results agree up to the rounding errors of 32-bit floats."""
    if isinstance(first, float) and isinstance(second, float) and math.isfinite(first):
        return math.isclose(first, second, rel_tol=1e-4, abs_tol=tolerance)
    if isinstance(first, dict) and isinstance(second, dict) and first.keys() == second.keys():
        first, second = list(first.values()), [second[key] for key in first]
    if (
        isinstance(first, (list, tuple))
        and type(second) is type(first)
        and len(first) == len(second)
    ):
        scale = max((abs(value) for value in first if isinstance(value, float)), default=0.0)
        pairs, tolerance = zip(first, second, strict=True), max(tolerance, 1e-5 * scale)
        return all(is_rounding_difference(left, right, tolerance) for left, right in pairs)
    return repr(first) == repr(second)


def _first_difference(first: Sequence[Any], second: Sequence[Any]) -> int:
    return next(index for index, value in enumerate(first) if repr(value) != repr(second[index]))


def _format_result(spec: FunctionSpec, result: RowResult) -> str:
    if isinstance(result, RowFailure):
        return f"an error ({result.message})"
    return ", ".join(map(_format_value, result, (field.dtype for field in spec.results)))


def _format_value(value: Any, dtype: DType) -> str:
    if "time" in dtype and isinstance(value, int):
        with suppress(OverflowError):
            value = from_epoch_micros(value).isoformat()
    if isinstance(value, str):  # keeps the quotes, by which the audit log redacts it
        return repr(value[:_MAX_VALUE_LENGTH] + "…" * (len(value) > _MAX_VALUE_LENGTH))
    if isinstance(value, list):
        items = [_format_value(item, dtype) for item in value[:5]]
        return f"[{', '.join(items)}{', …' * (len(value) > 5)}]"
    if isinstance(value, dict):
        items = [f"{key!r}: {_format_value(value[key], dtype)}" for key in list(value)[:5]]
        return f"{{{', '.join(items)}{', …' * (len(value) > 5)}}}"
    return repr(value)
