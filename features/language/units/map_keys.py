"""Converts the key of ``get`` and ``contains`` to the type and unit of the map's keys.

Maps store their keys as strings, so 2 would otherwise miss the key "2.0".
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import replace
from datetime import datetime

from tondo.features.durations import SECOND
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.language.expressions import Call, Expr, Lit, QueryTime, walk, when
from tondo.features.language.functions.casts import CAST_OPS, scalar_target
from tondo.features.language.units.findings import Findings, unit_mismatch_error
from tondo.features.language.units.origins import Origins
from tondo.features.language.units.quantities import SECONDS, Origin, Quantity
from tondo.features.language.units.terms import Term, convert_to_seconds
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import structural_key

_KEY_PATTERNS = {
    "bool": "true|false",
    "int": r"0|-?[1-9]\d*",
    "float": r"-?(\d+\.(0|\d*[1-9])|[\d.]+e[-+]\d+|inf)|nan",
    "time": r"0|-?\d{11,}",
}
_ORDERING_OPS = frozenset({
    "arg_max", "arg_min", "bins", "clip", "ge", "greatest", "gt", "le", "least", "lt", "max", "min",
    "sort",
})  # fmt: skip
_HINTS = {
    "bool": "Use True, False or a condition.",
    "int": "Use a whole number, or add cast(int) to the key.",
    "float": "Use a number, or add cast(float) to the key.",
    "str": "Use a string. Convert the key with cast(str) or strftime(…).",
    "time": "Use a time, such as datetime(2024, 3, 10, tzinfo=UTC) or "
    "query_time().truncate('day'). For dates as strings, group by strftime('%Y-%m-%d').",
}


def convert_lookup(call: Call, terms: list[Term], origins: Origins, findings: Findings) -> bool:
    """Converts the key in ``terms`` in place. Returns False unless it looks in a known map.

    Raises DefinitionError for a key that can never match.
    """
    keys = origins.trace(terms[0].expr).keys
    if not keys or not origins.dtype(terms[0].expr).startswith("map<"):
        return False
    expected = keys[0].origin
    key = _convert_unit(terms[1], keys[0]) if terms[1:] else Lit(str(call.params[0]), "str")
    actual = replace(origins.trace(key), dtype=origins.dtype(key))
    converted_key = _convert_type(key, actual, expected.dtype)
    if converted_key is None and not expected.is_guess:
        text = repr(key.value) if isinstance(key, Lit) and key.dtype != "time" else "a key"
        raise DefinitionError(
            f"{call.op}() cannot find {text} of type {actual.dtype} "
            f"in a map whose keys have type {expected.dtype}",
            _HINTS[expected.dtype],
        )
    is_other_zone = expected.is_midnight and actual.zone not in ("", expected.zone)
    if is_other_zone or (expected.zone and isinstance(key, QueryTime)):
        method = "date()" if expected.is_date else f"in_zone({expected.zone}).truncate(…)"
        findings.warn(
            Finding(
                "map-keys",
                "looks up a time that is not truncated like the map's keys, so it may find nothing",
                f"Use {method} for both.",
            )
        )
    if terms[1:] and converted_key is not None:
        terms[1] = Term(converted_key, keys[0])
    return True


def check_positions(expr: Expr, origins: Origins, findings: Findings) -> None:
    """Warns if the entries of a map are selected, ordered or paired in an unreliable way."""
    for call in (node for node in walk(expr) if isinstance(node, Call)):
        if call.op in ("dot", "cosine"):
            _check_pairing(call, origins, findings)
        if call.op in _ORDERING_OPS:
            _check_key_order(call, origins, findings)
        is_positional = call.op in ("get", "slice", "arg_max", "arg_min")
        if is_positional and origins.trace(call.args[0]).is_in_text_order:
            findings.warn(
                Finding(
                    "map-keys",
                    "uses positions in a map whose numeric keys are sorted as strings, so 10 "
                    "comes before 9",
                    "Use get(key), gather(['9', '10']), keys().cast(list[int]).sort(), or a key "
                    "such as strftime('%F').",
                )
            )


def _check_key_order(call: Call, origins: Origins, findings: Findings) -> None:
    for arg in call.args:
        dtype = origins.trace(arg).formatted_from
        if dtype in ("int", "float") and origins.dtype(arg) in ("str", "list<str>"):
            findings.warn(
                Finding(
                    "map-keys",
                    "orders a map's numeric keys as strings, so 10 comes before 9",
                    f"Cast them first, as in keys().cast(list[{dtype}]).max() or "
                    f"arg_max().cast({dtype}).",
                )
            )
            return


def _check_pairing(call: Call, origins: Origins, findings: Findings) -> None:
    a, b = map(origins.trace, call.args)
    if a.is_map_values and b.is_map_values and len({*map(structural_key, call.args)}) > 1:
        findings.warn(
            Finding(
                "map-keys",
                "pairs the values of two maps by position, although their keys can differ",
                f"Remove values(): {call.op}(a, b) aligns two maps by key.",
            )
        )
    keys = [each.keys[0].origin for each in (a, b) if each.keys]
    dtypes = sorted({key.dtype for key in keys if not key.is_guess} - {"", "str"})
    if len(dtypes) > 1:
        findings.warn(
            Finding(
                "map-keys",
                f"pairs maps with {' and '.join(dtypes)} keys, which do not match",
                "Group both by the same type.",
                severity="error",
            )
        )


def convert_key_cast(call: Call, origins: Origins) -> Call:
    """Lets a key that was a time be cast back. It is a string of microseconds, not of a date."""
    if call.op not in CAST_OPS or scalar_target(call) != "time":
        return call
    if origins.trace(call.args[0]).formatted_from != "time":
        return call
    integer_type = str(call.params[0]).replace("time", "int")
    return Call(call.op, (Call(call.op, call.args, (integer_type,)),), call.params)


def _convert_unit(key: Term, expected: Quantity) -> Expr:
    actual = key.quantity
    is_comparable = actual.has_unit and expected.has_unit
    if actual.needs_unit and not (is_comparable and actual.unit == expected.unit):
        if not (is_comparable and actual.unit == 1 and expected.unit == SECOND):
            raise unit_mismatch_error([key])
        return convert_to_seconds(key).expr
    if expected.needs_unit and actual.has_unit and actual.unit == SECOND and expected.unit == 1:
        return (key.expr * float(SECOND)).round()
    return key.expr


def _convert_type(key: Expr, actual: Origin, dtype: DType) -> Expr | None:
    """Returns an expression that is formatted like a key of ``dtype``, or None if there is none."""
    types = (actual.dtype, dtype)
    if actual.dtype == dtype or types == ("int", "str") or not {*types} <= _HINTS.keys():
        return key
    if actual.dtype == "str":
        if isinstance(key, Lit):
            return key if re.fullmatch(_KEY_PATTERNS[dtype], str(key.value)) else None
        return key if dtype == (actual.formatted_from or "int") else None
    if not {*types} <= {"bool", "int", "float"}:
        return None
    if dtype == "bool":
        return Lit(bool(key.value), dtype) if isinstance(key, Lit) and key.value in (0, 1) else None
    if types != ("float", "int"):
        return key.cast(int).cast(dtype) if types == ("bool", "float") else key.cast(dtype)
    if isinstance(key, Lit) and not (isinstance(key.value, float) and key.value.is_integer()):
        return None
    # Any other number is a missing key, not an error.
    is_whole = (key == key.floor()) & (key.abs() < Lit(2.0**63, "float"))
    return when(is_whole | key.is_null()).then(key.cast(int).cast(str)).otherwise("")


def guess_keys(keys: Collection[object]) -> tuple[Quantity, ...]:
    """Infers what the keys of a map in a test row were, before they became strings."""
    texts = ["0" if isinstance(key, datetime) else str(key).lower() for key in keys]
    for dtype, pattern in _KEY_PATTERNS.items():
        if texts and all(re.fullmatch(pattern, text) for text in texts):
            return (replace(SECONDS, origin=Origin(dtype, is_guess=True)),)
    return ()
