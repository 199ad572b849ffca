"""Converts feature service outputs to a model's input matrix, for training and serving.

Each model column is a serializable expression over the service's outputs. A scalar fills one matrix
column, and a list fills one column per item. Nulls and ``error`` values become NaN, and booleans
become 0 or 1. Strings are ordinal-encoded using the training categories, with NaN for unknown
categories. Numbers are rounded to float32 and clipped to its range, unless the model reads float64.
A map becomes a list with one item for each of its most frequent keys in the training rows.
"""

from __future__ import annotations

import itertools
import operator
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.resolution import convert_output_units
from tondo.features.errors import (
    BadInput,
    DamagedData,
    DefinitionError,
    FeatureError,
    ValueStateError,
)
from tondo.features.language.compile_columns import compile_columns
from tondo.features.language.compile_row import compile_row
from tondo.features.language.expressions import Call, Col, Expr, QueryTime, Ref, walk
from tondo.features.language.segments import Segments
from tondo.features.language.types import infer_dtype
from tondo.features.system.extras import install_hint
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.binary import decode_binary
from tondo.training.package.conversions import Conversion
from tondo.training.package.kernels import matrix_from_rows
from tondo.training.package.output_definitions import (
    OutputDefinitions,
)
from tondo.training.package.reasons import summarize_error
from tondo.training.package.unknown import UNKNOWN_CATEGORY

RowValues = Sequence[object]
PrepareRows = Callable[[Sequence[RowValues]], Matrix]
PrepareTable = Callable[[pa.Table], Matrix]
Tokenize = Callable[[str | None], list[int] | None]
TextEncoder = Callable[[Sequence[str | None]], Matrix]
NUMERIC_DTYPES = ("bool", "int", "float")
LIST_DTYPES = tuple(f"list<{dtype}>" for dtype in NUMERIC_DTYPES)
MAP_DTYPES = tuple(f"map<str,{dtype}>" for dtype in NUMERIC_DTYPES)
STRING_DTYPE = "str"
STRING_LIST_DTYPE = "list<str>"
DEFAULT_MAP_KEYS = 32
"""The number of keys that a model reads from a declared map, unless it sets ``map_keys``."""
MAX_CATEGORIES = 1_000
"""The maximum number of categories per column. Less frequent values are treated as missing."""
MAX_EMBEDDING_KEYS = 100_000
"""The category limit for neural networks, which also embed keys such as users and items."""
CATEGORY_DROPOUT = 0.05
"""The fraction of training rows whose category is masked, so the model can handle unseen ones."""
OTHER_CATEGORY = "\x00 any other text"
"""A catch-all last category. If present, unknown strings map to it instead of to missing."""
_MIN_CATEGORY_ROWS = 2
"""The minimum number of rows in which a string must occur to become a category."""
_MAX_FLOAT32 = float(np.finfo(np.float32).max)


@dataclass(frozen=True, slots=True, eq=False)
class MatrixColumn:
    """A model input column and the expression that computes it.

    ``length`` is None for scalars, or the number of inputs for a list (0 if it depends on the
    data). ``categories`` is None for numbers, or the known strings, most frequent first. With a
    ``tokenizer``, a string fills ``length`` inputs with tokens. ``conversion`` is set if an
    imported model expects a different type than the family provides. ``is_float64`` is set on all
    columns of an imported model that rounding to float32 would change. With ``binary``, a base64
    string fills the inputs with its bytes, or with pixels if that shape has three dimensions.
    """

    name: str
    expr: Expr
    length: int | None = None
    categories: tuple[str, ...] | None = None
    tokenizer: str | None = None
    conversion: Conversion | None = None
    is_float64: bool = False
    binary: tuple[int, ...] | None = None

    @property
    def is_category_list(self) -> bool:
        """Whether each item of a list of strings fills one input."""
        return self.categories is not None and self.length is not None

    @property
    def expands_text(self) -> bool:
        """Whether one string fills all of the inputs, with tokens, bytes or pixels."""
        return bool(self.tokenizer or self.binary)


def as_float64(columns: Sequence[MatrixColumn]) -> tuple[MatrixColumn, ...]:
    """Returns the columns for a model that reads a float64 matrix."""
    return tuple(replace(column, is_float64=True) for column in columns)


def matrix_dtype(columns: Sequence[MatrixColumn]) -> str:
    """Returns the NumPy type of the matrix that holds the columns."""
    return "float64" if any(column.is_float64 for column in columns) else "float32"


def matrix_columns(
    plan: ServicePlan,
    columns: Mapping[str, Expr] | None = None,
    rows: pa.Table | None = None,
    train: pa.Table | None = None,
    max_categories: int = MAX_CATEGORIES,
    map_keys: int = 0,
) -> tuple[MatrixColumn, ...]:
    """Returns a model's input columns, defaulting to all service outputs with a supported type.

    ``rows`` determines the length of unbounded lists; lists that are always empty are omitted.
    ``train`` determines the categories of string columns. Mostly unique strings, such as names and
    IDs, are omitted unless declared. So are maps, unless ``map_keys`` says how many keys to read.
    Raises DefinitionError if a column has an unsupported type or reads an unknown output.
    """
    train = rows if train is None else train
    expressions = supported_outputs(plan, train, max_categories) if columns is None else columns
    if columns is None and map_keys:
        maps = {each.column: Col(each.column) for each in plan.outputs if each.dtype in MAP_DTYPES}
        expressions = {**expressions, **maps}
    input_columns = _build_columns(plan, expressions, rows, train, max_categories, map_keys)
    if not input_columns:
        raise DefinitionError(
            f"service {plan.name!r} has no outputs that can be used as model inputs",
            "Compute columns from its outputs, e.g. {'is_ua': ref('leg:carrier') == 'UA'}. "
            "To read maps, set map_keys=32.",
        )
    return input_columns


def token_columns(
    plan: ServicePlan, columns: Mapping[str, Expr] | None, tokenizer: str, length: int
) -> tuple[MatrixColumn, ...]:
    """Builds tokenized input columns of up to ``length`` tokens, by default for each string output.

    Raises DefinitionError if a declared column is not a string, or if there are no string columns.
    """
    schema = output_types(plan)
    string_outputs = {name: Col(name) for name, dtype in schema.items() if dtype == STRING_DTYPE}
    input_columns = []
    for name, declared_expr in (string_outputs if columns is None else columns).items():
        expr = convert_output_units(plan, resolve_refs(declared_expr))
        if _validate_column(name, expr, schema, plan.name) != STRING_DTYPE:
            raise DefinitionError(
                f"column {name!r} is not a string, but text models only accept strings",
                "Remove the column, or convert it with cast(str).",
            )
        input_columns.append(MatrixColumn(name, expr, length, tokenizer=tokenizer))
    if not input_columns:
        raise DefinitionError(
            f"service {plan.name!r} has no text features", "Add a string feature."
        )
    return tuple(input_columns)


def numeric_outputs(plan: ServicePlan, rows: pa.Table | None) -> tuple[MatrixColumn, ...]:
    """Returns a column for each numeric or boolean output, including lists."""
    return _build_columns(plan, supported_outputs(plan, None), rows, None)


def supported_outputs(
    plan: ServicePlan, train_rows: pa.Table | None, max_categories: int = MAX_CATEGORIES
) -> dict[str, Expr]:
    """Returns the numeric, boolean, list and categorical outputs."""
    is_supported_by_name = {
        name: dtype in (*NUMERIC_DTYPES, *LIST_DTYPES)
        or (dtype == STRING_DTYPE and _is_categorical(train_rows, name, max_categories))
        for name, dtype in output_types(plan).items()
    }
    return {name: Col(name) for name, is_supported in is_supported_by_name.items() if is_supported}


def _is_categorical(train_rows: pa.Table | None, name: str, max_categories: int) -> bool:
    """Returns whether frequent categories cover most of a string column's values."""
    if train_rows is None:
        return False
    values = _get_column(train_rows, name).drop_null()
    is_category = pc.is_in(values, pa.array(frequent_strings(values, max_categories), pa.string()))
    return 2 * (pc.sum(is_category).as_py() or 0) > len(values)


def category_sizes(columns: Sequence[MatrixColumn]) -> tuple[int, ...]:
    """Returns each matrix column's category count, or 0 for numeric columns."""
    return tuple(
        len(column.categories or ())
        for column in columns
        for _ in range(1 if column.length is None else column.length)
    )


def category_codes(columns: Sequence[MatrixColumn]) -> dict[str, dict[str, int]]:
    """Returns a mapping from string to code for each categorical input."""
    codebooks = ((each, codebook(each)) for each in columns if each.categories is not None)
    return {name: codes for column, codes in codebooks for name in input_names([column])}


def codebook(column: MatrixColumn) -> dict[str, int]:
    """Returns the code of each of a column's categories."""
    return {text: code for code, text in enumerate(column.categories or ())}


def text_encoders(columns: Sequence[MatrixColumn]) -> dict[str, TextEncoder]:
    """Returns a function from strings to inputs for each column, if all are text or binary."""

    def build_encoder(column: MatrixColumn) -> TextEncoder:
        return lambda texts: narrowed(
            _encode_column(column, pa.array(texts, pa.string()), BadInput)
        )

    is_text_model = all(column.expands_text for column in columns)
    return {column.name: build_encoder(column) for column in columns if is_text_model}


def string_output_categories(columns: Sequence[MatrixColumn]) -> dict[str, tuple[str, ...]]:
    """Returns the categories of each string output that the model reads unchanged."""
    return {
        column.expr.name: column.categories
        for column in columns
        if column.categories is not None and column.length is None and isinstance(column.expr, Col)
    }


def input_names(columns: Sequence[MatrixColumn]) -> tuple[str, ...]:
    """Returns the matrix column names. Lists expand to ``name[0]``, ``name[1]``, etc."""
    return tuple(
        name if length is None else f"{name}[{index}]"
        for name, length in ((column.name, column.length) for column in columns)
        for index in range(1 if length is None else length)
    )


def output_types(plan: ServicePlan) -> dict[str, DType]:
    """Returns the service's output schema as an ordered mapping from name to type."""
    return {output.column: output.dtype for output in plan.outputs}


def compile_rows(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> PrepareRows:
    """Compiles a function that converts rows of service outputs to an input matrix."""
    return compile_row_converter(
        plan, columns, compile_encoder(columns, error_types(plan, columns))
    )


def compile_encoder(
    columns: Sequence[MatrixColumn], error_classes: Sequence[type[FeatureError]]
) -> PrepareRows:
    """Compiles a function that converts rows of the columns' values to an input matrix."""
    to_matrix: PrepareRows = matrix_from_rows
    if matrix_dtype(columns) == "float64":
        to_matrix = partial(np.array, dtype="float64")
    if any(column.length is not None for column in columns):
        to_matrix = _with_flat_lists(columns, error_classes, to_matrix)
    if any(column.categories is not None or column.expands_text for column in columns):
        to_matrix = _with_encoding(columns, error_classes, to_matrix)
    return to_matrix


def compile_row_converter(
    plan: ServicePlan, columns: Sequence[MatrixColumn], to_matrix: PrepareRows
) -> PrepareRows:
    """Returns a function that evaluates the columns for rows and applies ``to_matrix``."""
    names = list(output_types(plan))
    if all(isinstance(column.expr, Col) for column in columns):
        indexes = [names.index(column.expr.name) for column in columns]  # type: ignore[attr-defined]
        return _compile_row_selector(indexes, len(names), to_matrix)
    return _compile_row_evaluator(plan, columns, to_matrix)


def compile_table(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> PrepareTable:
    """Compiles a function that converts a table of service outputs to an input matrix."""
    schema = output_types(plan)
    evaluators = [compile_columns(column.expr, schema) for column in columns]
    source_names = list(dict.fromkeys(name for column in columns for name in column.expr.names()))
    width, dtype = len(input_names(columns)), matrix_dtype(columns)

    def prepare(table: pa.Table) -> Matrix:
        arrays = {name: _get_column(table, name) for name in source_names}
        null_times = pa.nulls(table.num_rows, pa.timestamp("us", tz="UTC"))
        matrix: Matrix = np.empty((table.num_rows, width), dtype)
        start = 0
        for column, evaluate in zip(columns, evaluators, strict=True):
            values = _encode_column(column, evaluate(arrays, null_times).values)
            end = start + values.shape[1]
            matrix[:, start:end] = narrowed(values, dtype)
            start = end
        return matrix

    return prepare


def matrix_from_columns(columns: Sequence[MatrixColumn], values: Sequence[pa.Array]) -> Floats:
    """Builds a float64 matrix from precomputed column values."""
    return np.hstack([_encode_column(*pair) for pair in zip(columns, values, strict=True)])


def resolve_refs(expr: Expr) -> Expr:
    """Replaces each ``ref("view:feature")`` with its output column."""
    if isinstance(expr, Ref):
        return Col(expr.name.replace(":", "__"))
    if isinstance(expr, Call):
        return Call(expr.op, tuple(resolve_refs(arg) for arg in expr.args), expr.params)
    return expr


def _build_columns(
    plan: ServicePlan,
    columns: Mapping[str, Expr],
    rows: pa.Table | None,
    train_rows: pa.Table | None,
    max_categories: int = MAX_CATEGORIES,
    map_keys: int = 0,
) -> tuple[MatrixColumn, ...]:
    schema, input_columns = output_types(plan), []
    for name, declared_expr in columns.items():
        expr = convert_output_units(plan, resolve_refs(declared_expr))
        dtype = _validate_column(name, expr, schema, plan.name)
        if dtype in MAP_DTYPES:
            if column := _map_column(plan, name, expr, train_rows, map_keys or DEFAULT_MAP_KEYS):
                input_columns.append(column)
            continue
        is_list = dtype in (*LIST_DTYPES, STRING_LIST_DTYPE)
        length, categories = _max_list_length(plan, expr, rows) if is_list else None, None
        if dtype in (STRING_DTYPE, STRING_LIST_DTYPE):
            strings = None if train_rows is None else compute_column(expr, schema, train_rows)
            categories = () if strings is None else frequent_strings(strings, max_categories)
        if length != 0 or rows is None:
            input_columns.append(MatrixColumn(name, expr, length, categories))
    return tuple(input_columns)


def compute_column(expr: Expr, schema: Mapping[str, DType], rows: pa.Table) -> pa.Array:
    """Evaluates an expression over a table."""
    arrays = {name: _get_column(rows, name) for name in expr.names()}
    null_times = pa.nulls(rows.num_rows, pa.timestamp("us", tz="UTC"))
    return compile_columns(expr, schema)(arrays, null_times).values


def frequent_strings(values: pa.Array, limit: int) -> tuple[str, ...]:
    """Returns the strings, or items of lists, that occur more than once, most frequent first."""
    strings = pc.list_flatten(values) if pa.types.is_nested(values.type) else values
    counts = pc.value_counts(strings.drop_null())
    pairs = zip(counts.field("counts").to_pylist(), counts.field("values").to_pylist(), strict=True)
    ranking = sorted((-count, text) for count, text in pairs if count >= _MIN_CATEGORY_ROWS)
    return tuple(text for _, text in ranking[:limit])


def _max_list_length(plan: ServicePlan, expr: Expr, rows: pa.Table | None) -> int:
    """Returns a list's maximum length from its definition, falling back to ``rows``."""
    if (length := OutputDefinitions(plan).max_length(expr)) or rows is None:
        return length
    if isinstance(expr, Col):
        lists = _get_chunks(rows, expr.name)
    else:
        lists = compute_column(expr, output_types(plan), rows)
    return pc.max(pc.list_value_length(lists)).as_py() or 0


def _map_column(
    plan: ServicePlan, name: str, expr: Expr, train_rows: pa.Table | None, max_keys: int
) -> MatrixColumn | None:
    """Builds a column of the keys that most training rows have. None if no key is repeated."""
    if train_rows is None:
        raise DefinitionError(
            f"column {name!r} is a map, but the keys that the model was trained on are unknown",
            "List them in the model's order, as in ref('view:feature').gather(['a', 'b']).",
        )
    maps = compute_column(expr, output_types(plan), train_rows)
    if not (keys := frequent_strings(Segments.of(maps, keys=True).elements, max_keys)):
        return None
    entries = expr.gather(keys, fill_zero=OutputDefinitions(plan).has_counts(expr))
    return MatrixColumn(name, entries, len(keys))


def _validate_column(name: str, expr: Expr, schema: Mapping[str, DType], service: str) -> DType:
    subject = f"column {name!r}"
    if any(isinstance(node, QueryTime) for node in walk(expr)):
        raise DefinitionError(
            f"{subject} reads query_time()", "Compute it in a feature view instead."
        )
    for output in expr.names():
        if output not in schema:
            raise DefinitionError(
                f"{subject} reads {output!r}, which service {service!r} does not return",
                did_you_mean(output, schema, "outputs"),
            )
    dtype = infer_dtype(expr, schema)
    if dtype not in (*NUMERIC_DTYPES, STRING_DTYPE, STRING_LIST_DTYPE, *LIST_DTYPES, *MAP_DTYPES):
        raise DefinitionError(
            f"{subject} has type {dtype}, which a model cannot read",
            "Convert the value to a number with a comparison, hash_bucket(), length() or cast(). "
            "From a list or a map, take single values with get().",
        )
    return dtype


def _compile_row_selector(indexes: list[int], width: int, to_matrix: PrepareRows) -> PrepareRows:
    if indexes == list(range(width)):
        return to_matrix
    if len(indexes) == 1:
        (index,) = indexes
        return lambda rows: to_matrix([(row[index],) for row in rows])
    take = operator.itemgetter(*indexes)
    return lambda rows: to_matrix([take(row) for row in rows])


def _compile_row_evaluator(
    plan: ServicePlan, columns: Sequence[MatrixColumn], to_matrix: PrepareRows
) -> PrepareRows:
    schema = output_types(plan)
    names = tuple(schema)
    computed = [column.expr for column in columns if not isinstance(column.expr, Col)]
    evaluators = [_null_on_error(compile_row(expr, schema)) for expr in computed]
    # The computed values follow the service's outputs, and the columns are picked from both.
    positions = itertools.count(len(names))
    indexes = [
        names.index(column.expr.name) if isinstance(column.expr, Col) else next(positions)
        for column in columns
    ]
    select = _compile_row_selector(indexes, len(names) + len(computed), to_matrix)

    def extend(row: RowValues) -> RowValues:
        record = dict(zip(names, row, strict=True))
        return [*row, *[evaluate(record) for evaluate in evaluators]]

    return lambda rows: select([extend(row) for row in rows])


def _null_on_error(
    evaluate: Callable[[Mapping[str, Any], int], Any],
) -> Callable[[Mapping[str, Any]], Any]:
    def evaluate_or_null(row: Mapping[str, Any]) -> Any:
        try:
            return evaluate(row, 0)
        except ValueStateError:
            return None

    return evaluate_or_null


def _with_encoding(
    columns: Sequence[MatrixColumn],
    error_classes: Sequence[type[FeatureError]],
    to_matrix: PrepareRows,
) -> PrepareRows:
    """Wraps ``to_matrix`` to replace strings with category codes, tokens or bytes first."""
    encoders = [
        (index, _value_encoder(column, error_classes[index]))
        for index, column in enumerate(columns)
        if column.categories is not None or column.expands_text
    ]

    def prepare(rows: Sequence[RowValues]) -> Matrix:
        encoded_rows = [list(row) for row in rows]
        for row in encoded_rows:
            for index, encode in encoders:
                row[index] = encode(row[index])
        return to_matrix(encoded_rows)

    return prepare


def _value_encoder(column: MatrixColumn, error_class: type[FeatureError]) -> Callable[[Any], Any]:
    """Returns a function from a column's string, or list of strings, to numbers."""
    if column.tokenizer:
        return load_tokenizer(column.tokenizer, column.length or 0)
    if column.binary:
        return partial(_decode_binary, column, error_class)
    codes = codebook(column)
    if column.length is None:
        return category_encoder(codes)
    item_codes: dict[Any, Any] = {None: None} | codes
    look_up, unknown = item_codes.get, itertools.repeat(unknown_code(codes))
    return lambda items: items and [*map(look_up, items, unknown)]


def _decode_binary(
    column: MatrixColumn, error_class: type[FeatureError], text: str | None
) -> list[int] | None:
    try:
        return decode_binary(text, column.binary or ()) if text else None
    except ValueError as error:
        raise error_class(
            f"a value of {column.name!r} {error}",
            "Encode the whole file with base64, without a prefix such as data:. "
            "Use null for a missing one.",
        ) from None


def category_encoder(codes: Mapping[str, int]) -> Callable[[Any], float | None]:
    """Returns an ordinal encoder for strings. None is preserved and unknown strings become NaN."""
    fallback_code = unknown_code(codes)
    return lambda text: None if text is None else codes.get(text, fallback_code)


def unknown_code(codes: Mapping[str, int]) -> float:
    """Returns the number that stands for a string without a code."""
    return codes.get(OTHER_CATEGORY, UNKNOWN_CATEGORY)


@lru_cache(maxsize=32)
def load_tokenizer(data: str, max_length: int) -> Tokenize:
    """Loads a tokenizer function that returns up to ``max_length`` token IDs and preserves None.

    ``data`` is the content of a ``tokenizer.json`` file. Raises DamagedData if it cannot be loaded.
    """
    try:
        from tokenizers import Tokenizer

        tokenizer = Tokenizer.from_str(data)
        tokenizer.no_padding()
        tokenizer.enable_truncation(max_length)
        tokenizer.encode("")
    except Exception as error:  # the library raises no narrower type
        raise DamagedData(
            f"the tokenizer cannot be loaded: {summarize_error(error)}", install_hint(error)
        ) from error

    def tokenize(text: str | None) -> list[int] | None:
        return None if text is None else list(tokenizer.encode(text).ids)

    return tokenize


def error_types(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> list[type[FeatureError]]:
    """Returns the exception class to raise for an invalid value in each column."""
    request_outputs = {
        f"{request.view.name}__{feature}"
        for request in plan.requests
        for feature in request.features
    }
    # Clients can correct only the values that they send. For others, the fallback is used.
    return [
        BadInput if request_outputs.intersection(c.expr.names()) else DamagedData for c in columns
    ]


def _with_flat_lists(
    columns: Sequence[MatrixColumn],
    error_classes: Sequence[type[FeatureError]],
    to_matrix: PrepareRows,
) -> PrepareRows:
    # From the last to the first, so that expanding one does not move the others.
    lists = [(i, each.length) for i, each in enumerate(columns) if each.length is not None][::-1]

    def flatten_row(row: Sequence[Any]) -> list[object]:
        inputs = list(row)
        for index, length in lists:
            items = row[index] or ()
            if len(items) != length:
                _check_length(columns[index], len(items), error_classes[index])
                items = (*items, *[None] * (length - len(items)))
            inputs[index : index + 1] = items
        return inputs

    return lambda rows: to_matrix([flatten_row(row) for row in rows])


def _encode_categories(values: Any, categories: tuple[str, ...]) -> Any:
    codes = pc.index_in(values, pa.array(categories, pa.string()), skip_nulls=True)
    if categories[-1:] != (OTHER_CATEGORY,):
        return codes
    is_other = pc.and_(pc.is_valid(values), pc.is_null(codes))
    return pc.if_else(is_other, pa.scalar(len(categories) - 1, codes.type), codes)


def _encode_column(
    column: MatrixColumn, values: pa.Array, error_class: type[FeatureError] = DamagedData
) -> Floats:
    """Encodes a column as an array of shape (rows, inputs), padding short lists with NaN."""
    if column.expands_text:
        encode = _value_encoder(column, error_class)
        values = pa.array(map(encode, values.to_pylist()), pa.list_(pa.int32()))
    items = values if column.length is None else values.flatten()
    if column.categories is not None:
        items = _encode_categories(items, column.categories)
    if column.length is None:
        return as_floats(items)[:, None]
    lengths = np.asarray(values.value_lengths().fill_null(0))
    _check_length(column, int(lengths.max(initial=0)))
    inputs = np.full((len(values), column.length), np.nan)
    inputs[np.arange(column.length) < lengths[:, None]] = as_floats(items)
    return inputs


def _check_length(
    column: MatrixColumn, item_count: int, error_class: type[FeatureError] = DamagedData
) -> None:
    if item_count > (column.length or 0):
        raise error_class(
            f"a list in {column.name!r} has {item_count} items, but the maximum in training was "
            f"{column.length}",
            "Shorten the list, or retrain the model with longer lists.",
        )


def narrowed(values: Floats, dtype: str = "float32") -> Matrix:
    """Returns ``values`` as a matrix of ``dtype``. For float32, it first clips them in place."""
    if dtype == "float64":
        return values  # type: ignore[return-value]
    np.minimum(values, _MAX_FLOAT32, out=values)
    np.maximum(values, -_MAX_FLOAT32, out=values)
    return values.astype(np.float32)


def _get_column(table: pa.Table, name: str) -> pa.Array:
    return _get_chunks(table, name).combine_chunks()


def _get_chunks(table: pa.Table, name: str) -> pa.ChunkedArray:
    if name not in table.column_names:
        raise BadInput(
            f"the table has no column {name!r}", did_you_mean(name, table.column_names, "columns")
        )
    return table.column(name)


def input_values(table: pa.Table, name: str, categories: tuple[str, ...] | None = None) -> Floats:
    """Extracts a numeric output or a list item (``view__feature[3]``) as floats.

    Strings are converted to their indexes in ``categories``, as in the matrix.
    """
    if categories is not None:
        return as_floats(_encode_categories(table.column(name), categories))
    output, _, item_index = name.removesuffix("]").partition("[")
    values = table.column(output)
    if item_index:
        padded_lists = pc.list_slice(
            values, int(item_index), int(item_index) + 1, return_fixed_size_list=True
        )
        values = pc.list_element(padded_lists, 0)
    return as_floats(values)


def as_floats(array: pa.Array | pa.ChunkedArray) -> Floats:
    """Copies a numeric or bool column to float64. Null becomes NaN."""
    if pa.types.is_boolean(array.type):
        array = array.cast(pa.int8())
    return np.array(array.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False))
