"""The served positions of many requests, as integer columns of a spine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import zip_longest

import numpy as np
import pyarrow as pa

from tondo.features.batch.queries import Ints, Mask, to_int64_array
from tondo.features.online.served import Position

REQUEST_TIME_COLUMN = "__at"

UNAVAILABLE = 0
"""In place of a version: the store had no values, so all features are errors."""
AT_REQUEST_TIME = -1
"""In place of a version: every event counts that was known at the time of the request."""
POSITION_PREFIX = "__position:"


@dataclass(frozen=True, slots=True)
class Positions:
    """Each request's view version, cut (UTC µs) and offset in every partition of the stream."""

    versions: Ints
    cuts: Ints
    offsets: tuple[Ints, ...] = ()

    @classmethod
    def from_columns(cls, rows: pa.Table, role: str | None) -> Positions:
        """Reads a role's positions. Without a role, all are ``AT_REQUEST_TIME``."""
        if role is None:
            return cls(np.full(rows.num_rows, AT_REQUEST_TIME), np.zeros(rows.num_rows, np.int64))
        prefix = f"{POSITION_PREFIX}{role}:"
        count = sum(name.startswith(prefix) for name in rows.column_names)
        versions, cuts, *offsets = (to_int64_array(rows[f"{prefix}{i}"]) for i in range(count))
        return cls(versions, cuts, tuple(offsets))

    @classmethod
    def from_served(cls, positions: Sequence[Position]) -> Positions:
        """Converts the positions of reads. One that read nothing gets an empty tail."""
        offsets = zip_longest(*(each.offsets for each in positions), fillvalue=0)
        return cls(
            np.array([max(each.version, 1) for each in positions], np.int64),
            np.array([each.cut for each in positions], np.int64),
            tuple(np.array(each, np.int64) for each in offsets),
        )

    def to_columns(self, role: str) -> dict[str, pa.Array]:
        """Returns the columns that ``from_columns`` reads."""
        arrays = enumerate((self.versions, self.cuts, *self.offsets))
        return {f"{POSITION_PREFIX}{role}:{index}": pa.array(array) for index, array in arrays}

    def take(self, rows: Ints | Mask) -> Positions:
        """Selects rows by index or mask."""
        return Positions(
            self.versions[rows], self.cuts[rows], tuple(each[rows] for each in self.offsets)
        )
