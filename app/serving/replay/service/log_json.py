"""Parses the JSON columns of the prediction log without a Python object per row."""

from __future__ import annotations

import itertools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import numpy as np
import numpy.typing as npt
import orjson
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json as arrow_json

from tondo.app.data.features import spine_from_log
from tondo.features.batch.queries import Ints, Mask, to_contiguous
from tondo.features.definitions.plan import ServicePlan
from tondo.features.online.recomputing.positions import (
    AT_REQUEST_TIME,
    REQUEST_TIME_COLUMN,
    Positions,
)
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import DType, to_arrow

_INTEGER = re.compile(rb"(?<=[:,\[ ])(-?)(\d+)(?=[,\]}])")
_ZERO = ord("0")


def parse_spine(rows: pa.Table, plan: ServicePlan) -> pa.Table:
    """Returns the same table as ``spine_from_log``, many times faster."""
    keys = plan.key_columns
    fields = {
        n: t for n, t in (plan.request_columns | plan.optional_columns).items() if n not in keys
    }
    if any(pa.types.is_nested(to_arrow(dtype)) for dtype in fields.values()):
        return spine_from_log(rows, plan)
    columns = _parse_objects(rows["entities"], keys) | _parse_objects(rows["request"], fields)
    return pa.table({**columns, REQUEST_TIME_COLUMN: rows["at"]})


def parse_positions(texts: pa.ChunkedArray, roles: Iterable[str]) -> dict[str, Positions]:
    """Returns the positions by role. Where a role has none, its version is ``AT_REQUEST_TIME``."""
    runs = pc.run_end_encode(to_contiguous(texts))
    count, run_lengths = len(runs.values), np.diff(runs.run_ends.to_numpy(), prepend=0)
    columns = {
        role: defaultdict[int, Ints](
            lambda: np.zeros(count, dtype=np.int64), {0: np.full(count, AT_REQUEST_TIME)}
        )
        for role in roles
    }
    for rows, layout, numbers in _group_by_layout(runs.values):
        for role in columns.keys() & layout.keys():
            position = layout[role]
            for index, slot in enumerate(
                [position["version"], position["cut"], *position["offsets"]]
            ):
                columns[role][index][rows] = numbers[slot]
    positions = {}
    for role, arrays in columns.items():
        versions, cuts, *offsets = (
            arrays[i].repeat(run_lengths) for i in range(max(len(arrays), 2))
        )
        positions[role] = Positions(versions, cuts, tuple(offsets))
    return positions


def _parse_objects(texts: pa.ChunkedArray, dtypes: Mapping[str, DType]) -> dict[str, Any]:
    if not dtypes:
        return {}
    content = _concatenated(to_contiguous(texts))
    schema = pa.schema({n: to_arrow("int" if t == "time" else t) for n, t in dtypes.items()})
    # Within one block, Arrow needs no line breaks between objects.
    table = arrow_json.read_json(
        pa.BufferReader(content),
        arrow_json.ReadOptions(use_threads=False, block_size=content.size + 1),
        arrow_json.ParseOptions(explicit_schema=schema, unexpected_field_behavior="ignore"),
    )
    return {name: table[name].cast(to_arrow(dtype)) for name, dtype in dtypes.items()}


def _concatenated(texts: pa.StringArray) -> pa.Buffer:
    _, offsets, content = texts.buffers()
    start, end = np.frombuffer(offsets, np.int32)[[texts.offset, texts.offset + len(texts)]]
    return content[start:end]


def _group_by_layout(texts: pa.StringArray) -> Iterator[tuple[Ints, Any, list[Ints]]]:
    """Groups JSON documents that differ only in the digits of their integers.

    A stream gives almost every request new positions, but in few such layouts. Yields each group's
    rows, its document with every integer replaced by an index, and the integers at each index.
    """
    lengths = pc.binary_length(texts).to_numpy()
    for length in sorted_distinct(lengths).tolist():
        rows = np.flatnonzero(lengths == length)
        content = _concatenated(texts if len(rows) == len(texts) else texts.take(rows))
        characters = np.frombuffer(content, np.uint8).reshape(-1, length)
        while len(rows):
            matches, layout, numbers = _parse_like_first(characters)
            yield rows[matches], layout, numbers
            rows, characters = rows[~matches], characters[~matches]


def _parse_like_first(characters: npt.NDArray[np.uint8]) -> tuple[Mask, Any, list[Ints]]:
    template, indexes = characters[0].tobytes(), itertools.count()
    integers = [*_INTEGER.finditer(template)]
    is_varying = characters.min(axis=0) != characters.max(axis=0)
    matches, numbers = np.ones(len(characters), dtype=bool), []
    for integer in integers:
        values = np.full(len(characters), int(integer[2]))
        for column in (each for each in range(*integer.span(2)) if is_varying[each]):
            digits, is_varying[column] = characters[:, column] - np.uint8(_ZERO), False
            matches &= digits <= 9
            values += (digits - np.int64(digits[0])) * 10 ** (integer.end() - 1 - column)
        numbers.append(-values if integer[1] else values)
    matches &= (characters[:, is_varying] == characters[0, is_varying]).all(axis=1)
    layout = orjson.loads(_INTEGER.sub(lambda _: b"%d" % next(indexes), template))
    return matches, layout, [values[matches] for values in numbers]
