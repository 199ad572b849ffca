"""Extracts experiment exposures from the prediction log."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.data.features import request_ids, spine_from_log
from tondo.app.errors import BadInput
from tondo.features.definitions.plan import ServicePlan
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.naming import did_you_mean
from tondo.serving.arms.split import CURRENT_ARM, SHADOW
from tondo.training.comparison.sequential import Ints

_KEY_SEPARATOR = "\x1f"
"""Separates the values in a unit's key. This control character does not occur in normal text."""


@dataclass(frozen=True, slots=True, eq=False)
class Exposures:
    """An experiment's logged predictions, concatenated in the order of ``logs``.

    Attributes:
        unit: Each row's unit, as an index into ``keys``.
        arm: The arm that served each row.
        at: Each row's timestamp (UTC µs).
        first: The index of each unit's first row.
        assigned: Each unit's arm, or -1 if several arms served the unit. If the traffic split can
            change, the unit's first arm is used instead.
    """

    logs: tuple[pa.Table, ...]
    keys: pa.Array
    unit: Ints
    arm: Ints
    at: Ints
    first: Ints
    assigned: Ints

    @property
    def first_exposure_times(self) -> Ints:
        """The time of each unit's first exposure."""
        return self.at[self.first]

    def column(self, name: str) -> pa.ChunkedArray:
        """Returns a column concatenated across all logs."""
        return pa.chunked_array([chunk for log in self.logs for chunk in log.column(name).chunks])


def build_exposures(
    logs: Sequence[pa.Table],
    arms: Sequence[str],
    types: Mapping[str, str],
    plan: ServicePlan,
    may_change: bool = False,
) -> Exposures:
    """Builds exposures from log rows with a unit key. ``arms`` must list every logged arm."""
    keys = [unit_keys(spine_from_log(log, plan), types) for log in logs]
    logs = [log.filter(pc.is_valid(key)) for log, key in zip(logs, keys, strict=True)]
    encoded_keys = pa.concat_arrays([key.drop_null() for key in keys]).dictionary_encode()
    unit_ids = np.asarray(encoded_keys.indices, dtype=np.int64)
    arm_indices = _concat_ints([pc.index_in(log.column("arm"), pa.array(arms)) for log in logs])
    timestamps = _concat_ints([log.column("at").cast(pa.int64()) for log in logs])
    order = np.lexsort((timestamps, unit_ids))
    starts = np.unique(unit_ids[order], return_index=True)[1]
    min_arm, max_arm = (
        ufunc.reduceat(arm_indices[order], starts) for ufunc in (np.minimum, np.maximum)
    )
    assigned_arms = (
        arm_indices[order[starts]] if may_change else np.where(min_arm == max_arm, min_arm, -1)
    )
    return Exposures(
        tuple(logs),
        encoded_keys.dictionary,
        unit_ids,
        arm_indices,
        timestamps,
        order[starts],
        assigned_arms,
    )


def unit_types(key_columns: Sequence[str], plan: ServicePlan) -> dict[str, str]:
    """Returns the types of the unit key columns. Raises BadInput for an unknown column."""
    columns = {**plan.key_columns, **plan.request_columns}
    for name in key_columns:
        if name not in columns:
            hint = did_you_mean(name, columns, "keys and request fields")
            raise BadInput(f"requests for {plan.name} have no field {name!r}", hint)
    return {name: columns[name] for name in key_columns or plan.key_columns}


def unit_keys(rows: pa.Table, types: Mapping[str, str]) -> pa.Array:
    """Returns each row's unit key as a string, or null if any of its values is null."""
    columns = (rows.column(name).cast(to_arrow(kind)) for name, kind in types.items())
    strings = [column.cast(pa.string()).combine_chunks() for column in columns]
    return pc.binary_join_element_wise(*strings, _KEY_SEPARATOR)


def _concat_ints(columns: Sequence[pa.ChunkedArray]) -> Ints:
    return np.concatenate([np.asarray(column, dtype=np.int64) for column in columns])


def paired_shadow_rows(logs: Sequence[pa.Table], version: int) -> list[pa.Table]:
    """Returns the rows that both the current version and the shadow scored.

    A shadow scores only the first rows of a large request. Request-level values such as latency are
    then not comparable, and are set to null.
    """
    ids, requests = [request_ids(log) for log in logs], [log.column("request_id") for log in logs]
    current_masks = [pc.equal(log.column("arm"), CURRENT_ARM) for log in logs]
    shadow_masks = [
        pc.and_(pc.equal(log.column("arm"), SHADOW), pc.equal(log.column("version"), version))
        for log in logs
    ]
    current_ids, shadow_ids = _filter_values(ids, current_masks), _filter_values(ids, shadow_masks)
    paired_masks = [
        pc.and_(pc.is_in(each, current_ids), pc.is_in(each, shadow_ids)) for each in ids
    ]
    truncated_requests = _filter_values(
        requests, [pc.and_not(*each) for each in zip(current_masks, paired_masks, strict=True)]
    )
    arm_masks = [pc.or_(*each) for each in zip(current_masks, shadow_masks, strict=True)]
    rows = [
        log.filter(pc.and_(*masks))
        for log, *masks in zip(logs, paired_masks, arm_masks, strict=True)
    ]
    return [_clear_request_metrics(log, truncated_requests) for log in rows if log.num_rows]


def _clear_request_metrics(log: pa.Table, requests: pa.Array) -> pa.Table:
    """Returns the log with latency and degradation set to null for these requests."""
    mask = pc.is_in(log.column("request_id"), requests)
    for name in ("latency_us", "degradation"):
        index, values = log.schema.get_field_index(name), log.column(name)
        column = pc.if_else(mask, pa.scalar(None, values.type), values)
        log = log.set_column(index, name, column)
    return log


def _filter_values(
    columns: Sequence[pa.ChunkedArray], masks: Sequence[pa.ChunkedArray]
) -> pa.Array:
    """Filters each column by its mask and concatenates the results."""
    filtered_columns = (column.filter(mask) for column, mask in zip(columns, masks, strict=True))
    return pa.chunked_array(
        [chunk for array in filtered_columns for chunk in array.chunks], pa.string()
    ).combine_chunks()
