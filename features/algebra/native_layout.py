"""Describes a view's aggregations to the C extension, which merges encoded partials."""

from __future__ import annotations

import struct

from tondo.features.algebra.compiled import CompiledAggregation, Slots
from tondo.features.algebra.kinds import IntSum
from tondo.features.algebra.ranking import MAX_ROUNDED_VALUES
from tondo.features.compiled import native
from tondo.features.language.aggregations import (
    MAX_DISTINCT_VALUES,
    MAX_GROUPS,
    MAX_HISTOGRAM_ENTRIES,
)

# The kinds and the slot's fields match native_states.h.
_COUNT, _INT_SUM, _FLOAT_SUM, _VARIANCE, _MINIMUM, _MAXIMUM, _FIRST, _LAST = range(8)
_SLOT_STRUCT = struct.Struct("=8q")
_KINDS = {
    **dict.fromkeys(("count", "distinct", "histogram", "mode", "median", "quantile"), _COUNT),
    **dict.fromkeys(("sum", "mean"), _FLOAT_SUM),
    **dict.fromkeys(("variance", "stddev"), _VARIANCE),
    "min": _MINIMUM,
    "max": _MAXIMUM,
    "first": _FIRST,
    "last": _LAST,
}
_MAP_LIMITS = {
    "distinct": MAX_DISTINCT_VALUES,
    "histogram": MAX_HISTOGRAM_ENTRIES,
    "mode": MAX_DISTINCT_VALUES,
    **dict.fromkeys(("median", "quantile"), MAX_ROUNDED_VALUES),
}


def native_layout(slots: Slots) -> bytes | None:
    """Returns the packed slots, or None if the extension is missing or cannot merge them all."""
    if not hasattr(native, "merge_cells") or any(slot.spec.kind not in _KINDS for slot in slots):
        return None
    if any(slot.spec.is_distinct for slot in slots):
        return None
    return b"".join(map(pack_slot, slots, (group for group, _ in slots.places)))


def pack_slot(slot: CompiledAggregation, group_index: int) -> bytes:
    """Packs an aggregation as the C struct ``Slot``."""
    spec = slot.spec
    kind = _INT_SUM if isinstance(slot.inner, IntSum) else _KINDS[spec.kind]
    limit = _MAP_LIMITS.get(spec.kind, 0)
    limits = (limit, 0) if spec.group is None else (MAX_GROUPS, limit)
    return _SLOT_STRUCT.pack(
        group_index, slot.window or 0, slot.hop or 0, slot.can_fail, kind, spec.k or 1, *limits
    )
