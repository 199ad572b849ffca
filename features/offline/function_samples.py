"""Finds the calls of Python functions in definitions, and sample arguments for each call."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.mistakes.keys import labeled_keys
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView
from tondo.features.errors import DefinitionError, TondoError
from tondo.features.language.columns import from_array, storage_type
from tondo.features.language.compile_columns import Column, compile_columns
from tondo.features.language.expressions import Call, Expr, lit, when
from tondo.features.language.internal_names import public_name
from tondo.features.language.previous import without_previous
from tondo.features.language.python_calls import calls_python, select_inputs, spec_of
from tondo.features.language.python_examples import SAMPLE_ROWS, example_columns, generated_columns
from tondo.features.language.types import infer_dtype
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Lake
from tondo.features.user_code.specs import PYTHON_OP
from tondo.features.user_code.trial import MAX_TRIAL_ROWS
from tondo.features.user_code.varied_rows import varied_rows
from tondo.features.values.dtypes import DType, to_arrow

_MAX_CANDIDATE_ROWS = 50_000


@dataclass(frozen=True, slots=True, eq=False)
class CallSite:
    """A call of a Python function in a definition.

    Attributes:
        schema: The known types of the names that it reads.
        condition: True for the rows on which it is called.
        source: The source whose events it reads, if any.
    """

    label: str
    call: Call
    schema: Mapping[str, DType]
    condition: Expr
    source: Source | None

    def names(self) -> set[str]:
        """Returns the columns and features that the call and its condition read."""
        return {*self.call.names(), *self.condition.names()}

    def dtypes(self) -> tuple[DType, ...] | None:
        """Returns the types that the function receives, or None until a schema is known."""
        pairs = zip(spec_of(self.call).parameters, self.call.args, strict=True)
        try:
            return tuple(each.dtype or infer_dtype(arg, self.schema) for each, arg in pairs)
        except DefinitionError:
            return None


@dataclass(frozen=True, slots=True)
class Sample:
    """The arguments to try a function on, with one array per parameter."""

    columns: list[pa.Array]
    is_generated: bool


@dataclass(frozen=True, slots=True)
class TimedRows:
    """Events or rows of a spine, from which arguments are computed."""

    table: pa.Table
    time_column: str


def call_sites(library: Library, definition: object) -> Iterator[CallSite]:
    """Yields the calls in a view or service. A call follows those that compute its arguments."""
    if not isinstance(definition, FeatureView | RequestView | FeatureService):
        return
    schema, always = _known_types(library, definition), lit(True)
    source = definition.source if isinstance(definition, FeatureView) else None

    def visit(label: str, expr: Expr, condition: Expr) -> Iterator[CallSite]:
        if not isinstance(expr, Call):
            return
        for index, arg in enumerate(expr.args):
            yield from visit(label, arg, _narrow(condition, expr, index))
        if expr.op == PYTHON_OP:
            yield CallSite(label, expr, schema, condition, source)

    for label, key, _ in labeled_keys(definition):
        yield from visit(f"{label} in {definition.name}", key, always)
    if isinstance(definition, FeatureView):
        for name, each in definition.aggregations.items():
            label, aggregation = f"{definition.name}:{public_name(name)}", without_previous(each)
            where = always if aggregation.condition is None else aggregation.condition
            yield from visit(label, where, always)
            for expr in aggregation.expressions():
                if expr is not where:
                    yield from visit(label, expr, where)
    if not isinstance(definition, FeatureService):
        features = (
            definition.derived if isinstance(definition, FeatureView) else definition.features
        )
        for name, expr in features.items():
            yield from visit(f"{definition.name}:{name}", expr, always)


def _narrow(condition: Expr, call: Call, index: int) -> Expr:
    """Returns the condition under which an argument of a call is evaluated."""
    if call.op == "if" and index:
        return when(condition, when(call.args[0], index == 1, index == 2), False)
    if call.op in ("coalesce", "fill_null"):
        for earlier in call.args[:index]:
            condition = when(condition, earlier.is_null(), False)
    return condition


def _known_types(
    library: Library, definition: FeatureView | RequestView | FeatureService
) -> dict[str, DType]:
    if isinstance(definition, FeatureView):
        if definition.source.is_open:
            return {}
        features = {f"@{name}": dtype for name, dtype in definition.all_dtypes().items()}
        return definition.source.view_columns | features
    if isinstance(definition, FeatureService):
        with suppress(TondoError):
            keys = resolve(library, definition).computed_keys
            return {name: dtype for key in keys for name, dtype in key.schema.items()}
        return {}
    for service in (FeatureService(definition.name, [definition]), *library.services()):
        with suppress(TondoError):  # it may read roles that only a service defines
            for plan in resolve(library, service).requests:
                if plan.view.name == definition.name:
                    return plan.schema
    return dict(definition.request)


def sample_arguments(
    site: CallSite,
    dtypes: Sequence[DType],
    sources: Iterable[Source],
    lake: Lake | None,
    spine: TimedRows | None = None,
) -> Sample:
    """Returns a function's examples and arguments from real rows, or if too few, generated ones.

    It reads the spine, and the first of ``sources`` that has rows. See ``can_sample``.
    """
    spec = spec_of(site.call)
    parts = [_needed_rows(site, dtypes, example_columns(spec, dtypes))]
    for source in sources:
        if lake is not None and (events := _first_events(site, source, lake)):
            parts.append(_evaluate(site, dtypes, events))
            break
    # One row cannot show that a result depends on its batch.
    is_generated = sum(len(part[0]) for part in parts) < 2
    if spine is not None and (requests := _request_fields(site, spine)):
        parts.append(_evaluate(site, dtypes, requests))
        is_generated &= len(parts[-1][0]) < SAMPLE_ROWS
    if is_generated:
        parts.append(generated_columns(spec, dtypes))
    return Sample([*map(pa.concat_arrays, zip(*parts, strict=True))], is_generated)


def can_sample(site: CallSite, source: Source) -> bool:
    """Whether a call reads this source, or request fields with the same names and types."""
    return (
        (site.source is None or site.source.name == source.name)
        and not source.is_open
        and all(source.columns.get(name, "") == site.schema.get(name) for name in site.names())
    )


def _request_fields(site: CallSite, spine: TimedRows) -> TimedRows | None:
    """Returns the columns that a call reads, or None unless they all come from the spine."""
    if site.source is not None or site.names() - (site.schema.keys() & spine.table.column_names):
        return None
    dtypes = {**{name: site.schema[name] for name in site.names()}, spine.time_column: "time"}
    with suppress(pa.ArrowException):  # the join explains a wrong type
        columns = {n: spine.table[n].cast(to_arrow(t), safe=False) for n, t in dtypes.items()}
        table = pa.table(columns).filter(columns[spine.time_column].is_valid())
        return TimedRows(table, spine.time_column)
    return None


def _first_events(site: CallSite, source: Source, lake: Lake) -> TimedRows | None:
    with suppress(TondoError):  # it has no rows yet, or lacks a new column
        table = open_event_table(replace(source, joins=None), lake)
        for rows in table.pieces(table.latest(), sorted({*site.names(), source.event_time})):
            if len(rows):
                return TimedRows(rows, source.event_time)
    return None


def _evaluate(site: CallSite, dtypes: Sequence[DType], rows: TimedRows) -> list[pa.Array]:
    """Computes the arguments for many rows, and keeps a varied sample of them."""

    def compute(expr: Expr, table: pa.Table) -> Column:
        columns = {name: table[name].combine_chunks() for name in table.column_names}
        return compile_columns(expr, site.schema)(columns, columns[rows.time_column])

    table = rows.table.select(sorted({*site.names(), rows.time_column}))
    limit = SAMPLE_ROWS if calls_python(site.condition, *site.call.args) else _MAX_CANDIDATE_ROWS
    if len(table) > limit:
        table = table.take(np.random.default_rng(0).choice(len(table), limit, replace=False))
    table = table.filter(compute(site.condition, table).values)
    columns = [
        compute(arg, table).values.cast(storage_type(dtype), safe=False)
        for arg, dtype in zip(site.call.args, dtypes, strict=True)
    ]
    columns = _needed_rows(site, dtypes, columns)
    if len(columns[0]) <= MAX_TRIAL_ROWS:
        return columns
    # Rows may repeat, so that a column with one value is not mistaken for an empty table.
    positions = np.append(varied_rows(columns, MAX_TRIAL_ROWS), np.arange(SAMPLE_ROWS))
    return [column.take(positions[:MAX_TRIAL_ROWS]) for column in columns]


def _needed_rows(
    site: CallSite, dtypes: Sequence[DType], columns: Sequence[pa.Array]
) -> list[pa.Array]:
    return select_inputs(spec_of(site.call), [*map(from_array, columns, dtypes)])[1]
