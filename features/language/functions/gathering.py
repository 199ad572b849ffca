"""Reads fixed keys of a map into a list, which is how models take maps."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.columns import null_mask, pc, to_numpy
from tondo.features.language.functions.building import (
    call,
    require_choice,
    require_constants,
    require_string,
)
from tondo.features.language.functions.registry import Overload, Unit, define
from tondo.features.language.segments import Segments

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr

MAX_GATHERED_KEYS = 1_000
_Selection = tuple[bool, Sequence[str]]
"""Whether a missing key gives zero, and the keys."""


def _gather_row(zero: Any, entries: Mapping[str, Any], selection: _Selection) -> list[Any]:
    fill_zero, keys = selection
    default = zero if fill_zero else None
    return [entries.get(key, default) for key in keys]


def _gather_column(zero: Any, maps: pa.MapArray, selection: _Selection) -> pa.ListArray:
    fill_zero, keys = selection
    rows, offsets = Segments.of(maps), np.arange(len(maps) + 1) * len(keys)
    positions = pc.index_in(Segments.of(maps, keys=True).elements, pa.array(keys, pa.string()))
    matches = np.flatnonzero(~null_mask(positions))
    default = pa.array([zero if fill_zero else None], rows.elements.type)
    indices = np.full(offsets[-1], len(rows.elements))  # the index of the default
    indices[(rows.spread(offsets[:-1]) + to_numpy(positions))[matches]] = matches
    return Segments(pa.concat_arrays([rows.elements, default]).take(indices), offsets).to_lists()


class GatherMethods:
    """The method that turns a map into a list of fixed length."""

    __slots__ = ()

    @define(
        *(
            Overload(
                f"map<str,{dtype}> -> list<{dtype}>",
                partial(_gather_row, zero),
                partial(_gather_column, zero),
            )
            for dtype, zero in (("int", 0), ("float", 0.0), ("bool", False))
        ),
        unit=Unit.KEEP,
        prepare=lambda fill_zero, *keys: (fill_zero, keys),
        hint="Use a map of numbers or booleans. For one entry of any map or list, use get().",
        examples={
            "m.gather(['a', 'b'])": [2, None],
            "m.gather(['b', '7'], fill_zero=True)": [0, 5],
        },
    )
    def gather(self, keys: Iterable[str], *, fill_zero: bool = False) -> Expr:
        """Returns the entries of a map for these keys, as a list.

        Args:
            keys: Up to 1,000 different strings, written as ``keys()`` returns them.
            fill_zero: Whether a missing key gives zero instead of null.
        """
        constants = require_constants("gather", keys, "gather(['a', 'b'])")
        names = [require_string("gather", constant.value) for constant in constants]
        if not len(set(names)) == len(names) <= MAX_GATHERED_KEYS:
            raise DefinitionError(
                f"gather() takes up to {MAX_GATHERED_KEYS:,} different keys", "List each key once."
            )
        return call(
            "gather", self, params=(require_choice("gather", fill_zero, True, False), *names)
        )
