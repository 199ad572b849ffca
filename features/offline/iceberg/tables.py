"""Converts schemas, bucketing, sort orders and filters to their Iceberg equivalents."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.expressions import (
    AlwaysTrue,
    And,
    BooleanExpression,
    EqualTo,
    GreaterThan,
    GreaterThanOrEqual,
    In,
    LessThan,
    LessThanOrEqual,
)
from pyiceberg.io.pyarrow import _pyarrow_to_schema_without_ids, schema_to_pyarrow
from pyiceberg.partitioning import UNPARTITIONED_PARTITION_SPEC, PartitionField, PartitionSpec
from pyiceberg.schema import Schema, assign_fresh_schema_ids
from pyiceberg.table import Table
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER, SortField, SortOrder
from pyiceberg.transforms import BucketTransform, IdentityTransform
from pyiceberg.types import IntegerType, LongType, StringType

from tondo.features.errors import BadInput
from tondo.features.offline.lake import Condition, TableSpec

_PUSHDOWN_OPERATORS = {
    "==": EqualTo,
    "<": LessThan,
    "<=": LessThanOrEqual,
    ">": GreaterThan,
    ">=": GreaterThanOrEqual,
    "in": In,
}


def iceberg_schema(table: TableSpec) -> Schema:
    """Returns a table's Iceberg schema, with field ids starting at 1."""
    return assign_fresh_schema_ids(_pyarrow_to_schema_without_ids(table.schema))


def partition_spec(table: TableSpec, schema: Schema) -> PartitionSpec:
    """Builds a table's partition spec. Raises BadInput for an unsupported key type."""
    if table.bucket_by is None:
        return UNPARTITIONED_PARTITION_SPEC
    column = schema.find_field(table.bucket_by)
    if not isinstance(column.field_type, (StringType, LongType, IntegerType)):
        raise BadInput(
            f"{table.name} cannot be bucketed by {table.bucket_by!r}: "
            f"unsupported column type {column.field_type}",
            "Bucket by a str or int column.",
        )
    transform: BucketTransform[Any] = BucketTransform(table.buckets)
    return PartitionSpec(
        PartitionField(
            source_id=column.field_id,
            field_id=1000,
            transform=transform,
            name=f"{table.bucket_by}_bucket",
        )
    )


def sort_order(table: TableSpec, schema: Schema) -> SortOrder:
    """Builds the Iceberg sort order for a table's data files."""
    if not table.sort_by:
        return UNSORTED_SORT_ORDER
    columns = [schema.find_field(name).field_id for name in table.sort_by]
    sort_fields = [SortField(source_id=column, transform=IdentityTransform()) for column in columns]
    return SortOrder(*sort_fields)


def to_table_spec(name: str, table: Table) -> TableSpec:
    """Builds a ``TableSpec`` from an Iceberg table."""
    schema = table.schema()
    sort_columns = tuple(
        str(schema.find_column_name(f.source_id)) for f in table.sort_order().fields
    )
    arrow_schema = _arrow_schema(schema)
    for partition in table.spec().fields:
        if isinstance(partition.transform, BucketTransform):
            key = schema.find_column_name(partition.source_id)
            return TableSpec(name, arrow_schema, key, partition.transform.num_buckets, sort_columns)
    return TableSpec(name, arrow_schema, None, 0, sort_columns)


def normalize_spec(table: TableSpec) -> TableSpec:
    """Normalizes a table spec to Iceberg's storage types, such as large_string to string."""
    return replace(table, schema=_arrow_schema(iceberg_schema(table)))


def _arrow_schema(schema: Schema) -> pa.Schema:
    columns = schema_to_pyarrow(schema, include_field_ids=False)
    return pa.schema([pa.field(column.name, _normalize_type(column.type)) for column in columns])


def _normalize_type(arrow_type: pa.DataType) -> pa.DataType:
    """Normalizes a type to 32-bit offsets and Arrow's default list field names."""
    if pa.types.is_large_string(arrow_type):
        return pa.string()
    if pa.types.is_large_binary(arrow_type):
        return pa.binary()
    if pa.types.is_map(arrow_type):
        return pa.map_(_normalize_type(arrow_type.key_type), _normalize_type(arrow_type.item_type))
    if pa.types.is_list(arrow_type) or pa.types.is_large_list(arrow_type):
        return pa.list_(_normalize_type(arrow_type.value_type))
    return arrow_type


def iceberg_bucket(values: pa.Array, buckets: int) -> pa.Array:
    """Applies Iceberg's bucket transform. Returns int32 values and preserves nulls.

    ``values`` are strings, integers or timestamps.
    """
    source = StringType() if pa.types.is_string(values.type) else LongType()
    return BucketTransform[Any](buckets).pyarrow_transform(source)(values)


def split_by_bucket(spec: TableSpec, rows: pa.Table) -> Iterator[pa.Table]:
    """Yields one table per bucket, in the table's sort order."""
    if spec.bucket_by is None:
        keys = [(name, "ascending") for name in spec.sort_by]
        yield from [rows.sort_by(keys) if keys else rows] if rows.num_rows else []
        return
    column = rows.column(spec.bucket_by).combine_chunks()
    bucket_ids = pc.fill_null(iceberg_bucket(column, spec.buckets), -1)
    names = ["__bucket", *spec.sort_by]
    sort_columns = rows.select(spec.sort_by).add_column(0, "__bucket", bucket_ids)
    order = pc.sort_indices(sort_columns, sort_keys=[(name, "ascending") for name in names])
    boundaries = np.searchsorted(bucket_ids.take(order).to_numpy(), np.arange(-1, spec.buckets + 1))
    for start, end in itertools.pairwise(boundaries.tolist()):
        if end > start:
            yield rows.take(order.slice(start, end - start))


def pushdown_filter(conditions: Sequence[Condition]) -> BooleanExpression:
    """Builds an Iceberg filter for pruning. Callers must still filter the rows they read."""
    expression: BooleanExpression = AlwaysTrue()
    for condition in conditions:
        value = condition.value
        is_nan = isinstance(value, float) and value != value
        if condition.operator in _PUSHDOWN_OPERATORS and not is_nan:
            expression = And(
                expression, _PUSHDOWN_OPERATORS[condition.operator](condition.column, value)
            )
    return expression
