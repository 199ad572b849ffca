"""Transforms the scalar values inside structs, lists and maps."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pyarrow as pa


def leaf_fields(field: pa.Field) -> Iterator[pa.Field]:
    """Yields the scalar fields inside a field, in the order in which files store them."""
    if _is_nested_extension(field.type):
        field = field.with_type(field.type.storage_type)
    if not pa.types.is_nested(field.type):
        yield field
    for index in range(field.type.num_fields):
        yield from leaf_fields(field.type.field(index))


def map_leaves(values: pa.Array, convert: Callable[[pa.Array], pa.Array]) -> pa.Array:
    """Applies ``convert`` to each scalar array in ``values``, in the order of ``leaf_fields``."""
    if _is_nested_extension(values.type):
        storage = map_leaves(values.storage, convert)
        return values.type.wrap_array(storage) if storage.type == values.storage.type else storage
    if not pa.types.is_nested(values.type):
        return convert(values)
    mask = values.is_null()
    if pa.types.is_struct(values.type):
        children = [map_leaves(child, convert) for child in values.flatten()]
        return pa.StructArray.from_arrays(children, [f.name for f in values.type], mask=mask)
    elements = map_leaves(values.values, convert)
    if pa.types.is_fixed_size_list(values.type):
        return pa.FixedSizeListArray.from_arrays(elements, values.type.list_size, mask=mask)
    offsets = pa.array(values.offsets.to_numpy())  # Arrow rejects a mask for sliced offsets
    if pa.types.is_map(values.type):
        return pa.MapArray.from_arrays(offsets, *elements.flatten(), mask=mask)
    return type(values).from_arrays(offsets, elements, mask=mask)


def _is_nested_extension(dtype: pa.DataType) -> bool:
    """Checks for types such as pandas' intervals, which files store as several columns."""
    return isinstance(dtype, pa.BaseExtensionType) and pa.types.is_nested(dtype.storage_type)
