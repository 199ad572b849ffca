"""Describes a view's aggregations to the C extension, which merges encoded partials."""

from __future__ import annotations

import struct
from collections.abc import Collection

from tondo.features.algebra.compiled import CompiledAggregation, Slots
from tondo.features.algebra.kinds import Count, FirstLast, FloatSum, IntSum, MinMax
from tondo.features.algebra.ranking import MAX_EXACT_VALUES, MAX_ROUNDED_VALUES, Quantile
from tondo.features.compiled import native
from tondo.features.language.aggregations import (
    MAX_DISTINCT_VALUES,
    MAX_GROUPS,
    MAX_HISTOGRAM_ENTRIES,
)

# The kinds and the slot's fields match csrc/partials.h.
_COUNT, _INT_SUM, _FLOAT_SUM, _VARIANCE, _MINIMUM, _MAXIMUM, _FIRST, _LAST = range(8)
_SLOT_STRUCT = struct.Struct("=9q")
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
    if not hasattr(native, "merge_cells") or not all(map(_is_supported, slots)):
        return None
    # An aggregation that shares another's partials belongs to no group.
    groups = (slots.places[i][0] if owner == i else -1 for i, owner in enumerate(slots.owners))
    return b"".join(map(pack_slot, slots, groups))


def _is_supported(slot: CompiledAggregation) -> bool:
    spec = slot.spec
    return spec.event_count is not None or (spec.kind in _KINDS and not spec.is_distinct)


def pack_slot(slot: CompiledAggregation, group_index: int) -> bytes:
    """Packs an aggregation as the C struct ``Slot``."""
    spec = slot.spec
    storage = group_index, spec.lookback or 0, slot.hop or 0, slot.segment
    if spec.event_count is not None:
        return _SLOT_STRUCT.pack(*storage, False, _LAST, spec.event_count, 0, 0)
    kind = _INT_SUM if isinstance(slot.inner, IntSum) else _KINDS[spec.kind]
    limit = _MAP_LIMITS.get(spec.kind, 0)
    limits = (limit, 0) if spec.group is None else (MAX_GROUPS, limit)
    k = MAX_EXACT_VALUES if isinstance(slot.inner, Quantile) else spec.k or 1
    return _SLOT_STRUCT.pack(*storage, slot.can_fail, kind, k, *limits)


def pack_group(slots: Slots, number: int, wanted: Collection[int]) -> bytes:
    """Packs a storage group, of which some members are ``wanted``, as ``GroupLayout``."""
    group = slots.groups[number]
    parts = [struct.pack("=4q", number, group.window or 0, group.hop or 1, len(group.members))]
    for place, slot in enumerate(slots[index] for index in group.members):
        is_native = _gives_one_scalar(slot)
        parts.append(pack_slot(slot, number) if is_native else bytes(_SLOT_STRUCT.size))
        parts.append(struct.pack("=3q", is_native, slot.spec.kind == "mean", place in wanted))
    return b"".join(parts)


def _gives_one_scalar(slot: CompiledAggregation) -> bool:
    spec = slot.spec
    is_unwrapped = slot.algebra is slot.inner or (slot.can_fail and spec.group is None)
    is_basic = type(slot.inner) in (Count, IntSum, FloatSum, MinMax, FirstLast)
    return is_basic and is_unwrapped and spec.k is None and _is_supported(slot)
