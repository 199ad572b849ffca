"""Extracts entity keys from events and from spine rows, as one array per key part.

An entity without a key gets one constant part, so that the engines need no special case for it.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.views import FeatureView
from tondo.features.language.compile_columns import compile_columns
from tondo.features.language.expressions import Expr
from tondo.features.user_code.sharing import shared_calls
from tondo.features.values.dtypes import as_dtype, to_arrow
from tondo.features.values.keys import KEYLESS_PART


@shared_calls()
def event_keys(view: FeatureView, events: pa.Table) -> list[pa.Array]:
    """Returns each event's entity key. ``events`` must have the columns ``view.key_inputs``.

    A key that cannot be computed is null, so its event belongs to no entity.
    """
    types = view.source.view_columns
    columns = {name: as_dtype(events.column(name), types[name]) for name in view.key_inputs}

    def evaluate(part: str | Expr) -> pa.Array:
        if isinstance(part, str):
            return columns[part]
        no_times = pa.nulls(events.num_rows, to_arrow("time"))
        return compile_columns(part, types)(columns, no_times).values

    parts = [evaluate(view.key.get(name, name)) for name in view.entity.keys]
    return parts or _constant_key(events)


def has_key_mask(view: FeatureView, events: pa.Table) -> npt.NDArray[np.bool_]:
    """Returns a mask of the events that belong to an entity."""
    masks = [part.is_valid().to_numpy(zero_copy_only=False) for part in event_keys(view, events)]
    return np.asarray(np.logical_and.reduce(masks))


def lookup_keys(plan: ViewPlan, rows: pa.Table) -> list[pa.Array]:
    """Returns the entity key that each row looks up, from the columns ``plan.key_columns``."""
    columns = zip(plan.key_columns, plan.view.entity.types, strict=True)
    return [as_dtype(rows.column(name), dtype) for name, dtype in columns] or _constant_key(rows)


def keys_to_table(keys: list[pa.Array]) -> pa.Table:
    """Returns key parts as a table whose columns are named by position."""
    return pa.table(keys, [str(index) for index in range(len(keys))])


def _constant_key(rows: pa.Table) -> list[pa.Array]:
    return [pa.repeat(KEYLESS_PART, rows.num_rows)]
