"""Joins the features of a service's views onto every row of a spine."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextvars import Context
from dataclasses import replace
from functools import partial
from itertools import chain

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import to_micros_array, valid_events
from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.batch.kernel import (
    AS_OF_COLUMN,
    LatestValueIndex,
    PointInTimeFeatures,
    compute_derived_feature,
    features_as_of,
)
from tondo.features.batch.latest import has_only_latest_values
from tondo.features.batch.map_lookups import find_lookups
from tondo.features.batch.queries import Mask, to_contiguous
from tondo.features.definitions.plan import ServicePlan, ViewPlan, key_inputs_plan, lookup_rounds
from tondo.features.errors import BadInput
from tondo.features.user_code.failures import collect_failures
from tondo.features.user_code.interception import SPOT_CHECKS
from tondo.features.user_code.sharing import shared_calls
from tondo.features.values.dtypes import DType, as_dtype, to_arrow

ERROR_PREFIX = "__error__"
_KEY_ERROR_PREFIX = "__key_error__"
_Kernel = Callable[..., PointInTimeFeatures]
"""``features_as_of``, bound to a view and its events."""


def join_in_memory(
    plan: ServicePlan,
    sources: Mapping[str, pa.Table],
    spine: pa.Table,
    time_column: str,
    inclusive: bool = False,
    bad_values: BadValueCounts | None = None,
) -> pa.Table:
    """Returns the spine, in its original order, with a ``view__feature`` column per output.

    ``sources`` maps source names to events. Errors and NaNs are counted in ``bad_values``. Raises
    BadInput if a spine column is missing or has the wrong type.
    """
    kernels = _create_kernels(plan, sources, is_reused=False)
    with collect_failures(None if bad_values is None else bad_values.failures):
        return _join_spine(plan, kernels, spine, time_column, inclusive, bad_values)


def prepare_join(
    plan: ServicePlan, sources: Mapping[str, pa.Table], time_column: str
) -> Callable[[pa.Table], pa.Table]:
    """Returns a thread-safe ``join_in_memory`` for many spines, which shares work among them."""
    kernels = list(_create_kernels(plan, sources, is_reused=True))
    context = Context()  # threads do not inherit that a consistency check turned spot checks off
    context.run(SPOT_CHECKS.set, SPOT_CHECKS.get())
    return lambda spine: context.copy().run(_join_spine, plan, kernels, spine, time_column)


def _create_kernels(
    plan: ServicePlan, sources: Mapping[str, pa.Table], *, is_reused: bool
) -> Iterator[_Kernel]:
    sources_by_name = {view.view.source.name: view.view.source for view in plan.views}
    events = {name: valid_events(sources[name], source) for name, source in sources_by_name.items()}
    for view in chain(*lookup_rounds(plan)):
        rows = events[view.view.source.name]
        available_times = to_micros_array(rows.column(view.view.source.available_at))
        if is_reused and has_only_latest_values(view):
            yield LatestValueIndex(view, rows, available_times, plan.delay).features_as_of
        else:
            yield partial(features_as_of, view, rows, delay=plan.delay, known_from=available_times)


@shared_calls()
def _join_spine(
    plan: ServicePlan,
    kernels: Iterable[_Kernel],
    spine: pa.Table,
    time_column: str,
    inclusive: bool = False,
    bad_values: BadValueCounts | None = None,
) -> pa.Table:
    stored_features: dict[str, pa.Table] = {}
    kernels_in_order = iter(kernels)
    for views in lookup_rounds(plan):
        rows = with_computed_keys(plan, views, spine, time_column, stored_features)
        for view in views:
            keys = kernel_inputs(plan, view, rows, time_column, inclusive)
            features = next(kernels_in_order)(keys, inclusive=inclusive, lag=plan.lag)
            features = with_key_errors(view, features, keys)
            if bad_values is not None:
                bad_values.count(view.role, features)
            stored_features[view.role] = stored_features_table(plan, view, features)
    return assemble_output_table(plan, spine, time_column, stored_features, bad_values)


@shared_calls()
def with_computed_keys(
    plan: ServicePlan,
    views: Iterable[ViewPlan],
    spine: pa.Table,
    time_column: str,
    stored: Mapping[str, pa.Table],
) -> pa.Table:
    """Appends hidden columns with the views' computed keys and their error masks to a spine.

    ``stored`` must have the features of the earlier ``lookup_rounds``, by role.
    """
    for view in views:
        if not (keys := plan.keys_of(view.role)):
            continue
        inputs = key_inputs_plan(plan, view.role)
        tables = {each.role: stored[each.role] for each in inputs.views}
        features, errors = compute_request_features(inputs, spine, time_column, tables)
        times = spine_column(spine, time_column, "time")
        is_error = np.zeros(spine.num_rows, dtype=bool)
        for key in keys:
            columns = features | {n: spine_column(spine, n, t) for n, t in key.fields.items()}
            values, mask = compute_derived_feature(key.expr, key.schema, columns, errors, times)
            spine = spine.append_column(key.column, values)
            if mask is not None:
                is_error |= mask
        spine = spine.append_column(_KEY_ERROR_PREFIX + view.role, pa.array(is_error))
    return spine


def with_key_errors(
    view: ViewPlan, features: PointInTimeFeatures, keys: pa.Table
) -> PointInTimeFeatures:
    """Marks all features as errors in the rows whose key could not be computed."""
    if _KEY_ERROR_PREFIX + view.role not in keys.column_names:
        return features
    is_error = keys.column(_KEY_ERROR_PREFIX + view.role).to_numpy()
    errors = {name: is_error | features.errors.get(name, False) for name in features.columns}
    return replace(features, errors=errors)


def kernel_inputs(
    plan: ServicePlan, view: ViewPlan, spine: pa.Table, time_column: str, inclusive: bool = False
) -> pa.Table:
    """Returns the ``key_table``, plus the keys that the service looks up in the view's maps.

    An inclusive join also gets the ``matching_fields`` that the spine has.
    """
    table = key_table(view, spine, time_column, plan.lag)
    for name, dtype in view.matching_fields.items() if inclusive else ():
        if name in spine.column_names and name not in table.column_names:
            table = table.append_column(name, spine_column(spine, name, dtype))
    for column, (key, fields) in find_lookups(plan, view).items():
        inputs = {name: spine_column(spine, name, dtype) for name, dtype in fields.items()}
        times = spine_column(spine, time_column, "time")
        # If a key fails, the feature that contains it reports the error.
        values, _ = compute_derived_feature(key, fields, inputs, {}, times)
        table = table.append_column(column, values)
    return table


def key_table(view: ViewPlan, spine: pa.Table, time_column: str, lag: int) -> pa.Table:
    """Extracts the view's keys and request fields from a spine, plus the time as ``AS_OF_COLUMN``.

    Raises BadInput if a key or time column has the wrong type. Columns are never cast.
    """
    types = dict(zip(view.key_columns, view.view.entity.types, strict=True))
    columns = {name: spine_column(spine, name, dtype) for name, dtype in types.items()}
    ids = {name: dtype for name, dtype in view.request_ids.items() if name in spine.column_names}
    columns |= {n: spine_column(spine, n, t) for n, t in (view.request_columns | ids).items()}
    if (error_column := _KEY_ERROR_PREFIX + view.role) in spine.column_names:
        columns[error_column] = spine.column(error_column)
    times = spine_column(spine, time_column, "time")
    if lag:
        times = pc.subtract(times, pa.scalar(lag, pa.duration("us")))
    return pa.table({**columns, AS_OF_COLUMN: times})


def spine_column(spine: pa.Table, name: str, dtype: DType) -> pa.Array:
    """Returns a spine column in its declared type. Raises BadInput on a type mismatch."""
    if name not in spine.column_names:
        raise BadInput(
            f"the spine has no column {name!r}", "Add the column, or specify a different one."
        )
    column = spine.column(name)
    if pa.types.is_null(column.type):
        return pa.nulls(spine.num_rows, to_arrow(dtype))
    try:
        return as_dtype(column, dtype)
    except BadInput as error:
        is_missing = column.is_null(nan_is_null=True).to_numpy()
        if is_missing.all():  # the type of a column without values means nothing
            return pa.nulls(spine.num_rows, to_arrow(dtype))
        example = f"{column[int(is_missing.argmin())].as_py()!r:.80}"
        raise BadInput(
            f"the spine's column {name!r}: {error.what} (its first value is {example})",
            error.hint or f"Cast the column to {dtype}.",
        ) from None


def stored_features_table(
    plan: ServicePlan, view: ViewPlan, features: PointInTimeFeatures
) -> pa.Table:
    """Returns a view's features, plus error masks for those that request views or keys read."""
    rows = len(next(iter(features.columns.values())))
    referenced_names = {
        name for request in plan.requests for _, e in request.derived for name in e.names()
    }
    referenced_names.update(*(key.schema for key in plan.computed_keys))
    error_masks = {
        f"{ERROR_PREFIX}{name}": pa.array(features.errors.get(name, np.zeros(rows, dtype=bool)))
        for name in view.features
        if f"@{view.role}:{name}" in referenced_names
    }
    return pa.table({**features.columns, **error_masks})


def assemble_output_table(
    plan: ServicePlan,
    spine: pa.Table,
    time_column: str,
    stored: Mapping[str, pa.Table],
    bad: BadValueCounts | None = None,
) -> pa.Table:
    """Appends stored features (keyed by role, in spine order) and request features to a spine.

    Errors and NaN of request views are counted in ``bad``. Raises BadInput if the spine already
    has a column with the name of a feature.
    """
    features, _ = compute_request_features(plan, spine, time_column, stored, bad)
    for output in plan.outputs:
        if output.column in spine.column_names:
            raise BadInput(f"the spine already has a column {output.column!r}", "Rename it.")
    for output in plan.outputs:
        column = features[f"@{output.view}:{output.feature}"]
        spine = spine.append_column(output.column, column)
    return spine


@shared_calls()
def compute_request_features(
    plan: ServicePlan,
    spine: pa.Table,
    time_column: str,
    stored: Mapping[str, pa.Table],
    bad: BadValueCounts | None = None,
) -> tuple[dict[str, pa.Array], dict[str, Mask]]:
    """Returns stored and request features by ``@role:feature``, and errors by ``role:feature``."""
    features, errors = {}, {}
    for role, table in stored.items():
        for name, column in zip(table.column_names, table.columns, strict=True):
            values = to_contiguous(column)
            if name.startswith(ERROR_PREFIX):
                mask = values.to_numpy(zero_copy_only=False)
                errors[f"{role}:{name.removeprefix(ERROR_PREFIX)}"] = mask
            else:
                features[f"@{role}:{name}"] = values
    query_times = spine_column(spine, time_column, "time")
    for request in plan.requests:
        fields = request.view.request.items()
        columns = {name: spine_column(spine, name, dtype) for name, dtype in fields}
        columns |= {name: features[name] for name in request.schema if name in features}
        request_errors = dict(errors)
        for name, expr in request.derived:
            values, mask = compute_derived_feature(
                expr, request.schema, columns, request_errors, query_times
            )
            if mask is not None:
                request_errors[name] = errors[f"{request.view.name}:{name}"] = mask
            columns[f"@{name}"] = features[f"@{request.view.name}:{name}"] = values
            if bad is not None:
                masks = {} if mask is None else {name: mask}
                bad.count(request.view.name, PointInTimeFeatures({name: values}, masks))
    return features, errors
