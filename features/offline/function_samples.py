"""Finds the calls of Python functions in definitions, and sample arguments for each call."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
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
from tondo.features.language.composition import public_name
from tondo.features.language.expressions import Call, Expr, lit, when
from tondo.features.language.previous import without_previous
from tondo.features.language.python_calls import select_inputs, spec_of
from tondo.features.language.python_examples import SAMPLE_ROWS, example_columns, generated_columns
from tondo.features.language.types import infer_dtype
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Lake
from tondo.features.user_code.specs import PYTHON_OP
from tondo.features.values.dtypes import DType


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
    site: CallSite, dtypes: Sequence[DType], sources: Sequence[Source], lake: Lake | None
) -> Sample:
    """Returns a function's examples and arguments from stored rows, or else generated ones.

    A call on request fields reads the first of ``sources`` that has columns with the same names
    and types.
    """
    spec = spec_of(site.call)
    columns = example_columns(spec, dtypes)
    for source in sources:
        is_candidate = site.source is None or site.source.name == source.name
        if lake is not None and is_candidate and (rows := _sample_events(site, source, lake)):
            pairs = zip(columns, _evaluate(site, dtypes, source, rows), strict=True)
            columns = [pa.concat_arrays(pair) for pair in pairs]
            break
    _, columns = select_inputs(spec, [*map(from_array, columns, dtypes)])
    if len(columns[0]) > 1:  # one row cannot show that a result depends on its batch
        return Sample(columns, is_generated=False)
    pairs = zip(columns, generated_columns(spec, dtypes), strict=True)
    return Sample([pa.concat_arrays(pair) for pair in pairs], is_generated=True)


def _sample_events(site: CallSite, source: Source, lake: Lake) -> pa.Table | None:
    """Returns rows spread over the first batch of a table, or None if it cannot provide any."""
    names = {*site.call.names(), *site.condition.names()}
    if source.is_open or any(source.columns.get(n, "") != site.schema.get(n) for n in names):
        return None
    with suppress(TondoError):  # it has no rows yet, or lacks a new column
        table = open_event_table(replace(source, joins=None), lake)
        for rows in table.pieces(table.latest(), sorted({*names, source.event_time})):
            if len(rows):
                random = np.random.default_rng(0)
                return rows.take(
                    random.choice(len(rows), min(len(rows), SAMPLE_ROWS), replace=False)
                )
    return None


def _evaluate(
    site: CallSite, dtypes: Sequence[DType], source: Source, rows: pa.Table
) -> list[pa.Array]:
    def compute(expr: Expr, rows: pa.Table) -> Column:
        columns = {name: rows[name].combine_chunks() for name in rows.column_names}
        return compile_columns(expr, site.schema)(columns, columns[source.event_time])

    rows = rows.filter(compute(site.condition, rows).values)
    return [
        compute(arg, rows).values.cast(storage_type(dtype), safe=False)
        for arg, dtype in zip(site.call.args, dtypes, strict=True)
    ]
