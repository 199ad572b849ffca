"""Infers the types of expressions, and rejects invalid ones."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from tondo.features.errors import DefinitionError, ValueStateError
from tondo.features.language.expressions import (
    OPERATOR_SYMBOLS,
    Aggregated,
    Call,
    Col,
    Expr,
    Lit,
    QueryTime,
    Ref,
)
from tondo.features.language.previous import reject_previous
from tondo.features.language.scalar_functions import CASTS, TIME_PARTS
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean

NULL = "null"
NUMERIC_TYPES = ("int", "float")


@dataclass(frozen=True, slots=True)
class TypedExpr:
    """A type-annotated expression node, with its arguments cast to the required types."""

    node: Expr
    dtype: DType
    args: tuple[TypedExpr, ...] = ()


TypeRule = Callable[[Call, tuple[TypedExpr, ...]], TypedExpr]


def infer_dtype(expr: Expr, schema: Mapping[str, DType]) -> DType:
    """Infers an expression's type. ``schema`` lists columns as ``x`` and features as ``@x``.

    Raises DefinitionError for unknown names, for operations that a type does not support, and for
    an expression that is always null.
    """
    _reject_local_time(expr)
    dtype = annotate_types(expr, schema).dtype
    if dtype == NULL:
        raise DefinitionError(
            "cannot infer the type of an expression that is always null",
            "Specify its type, as in lit(None).cast(float).",
        )
    return dtype


def annotate_types(expr: Expr, schema: Mapping[str, DType]) -> TypedExpr:
    """Annotates every node with its type, and inserts casts where operand types differ."""
    if isinstance(expr, (Col, Ref)):
        return TypedExpr(expr, _lookup_dtype(expr, schema))
    if isinstance(expr, Lit):
        return TypedExpr(expr, expr.dtype or NULL)
    if isinstance(expr, QueryTime):
        return TypedExpr(expr, "time")
    if isinstance(expr, Aggregated):
        raise DefinitionError(
            f"{expr.aggregation.kind}() can be used only in a FeatureView",
            "Define it as a feature there, and refer to that feature.",
        )
    reject_previous(expr)  # aggregations replace it before they are checked
    assert isinstance(expr, Call)
    if expr.op not in TIME_PARTS:
        for arg in expr.args:
            _reject_local_time(arg)
    return _TYPE_RULES[expr.op](expr, tuple(annotate_types(arg, schema) for arg in expr.args))


def _reject_local_time(expr: Expr) -> None:
    """Rejects ``in_zone()`` without a calendar part; other operations would treat it as UTC."""
    if isinstance(expr, Call) and expr.op == "in_zone":
        raise DefinitionError(
            "in_zone() must be followed by a calendar part",
            "For example, use in_zone(…).hour(). To compare, subtract or store timestamps, remove "
            "in_zone(); those operations do not depend on the time zone.",
        )


def _infer_in_zone(expr: Call, args: tuple[TypedExpr, ...]) -> TypedExpr:
    dtypes = tuple(arg.dtype for arg in args)
    if dtypes != ("time", "str"):
        raise _type_error(expr.op, dtypes, "a timestamp and a time zone name (str)")
    return TypedExpr(expr, "time", args)


def _lookup_dtype(expr: Col | Ref, schema: Mapping[str, DType]) -> DType:
    name = expr.name if isinstance(expr, Col) else f"@{expr.name}"
    if name in schema:
        return schema[name]
    kind = "column" if isinstance(expr, Col) else "feature"
    names = [key.removeprefix("@") for key in schema if key.startswith("@") == (kind == "feature")]
    raise DefinitionError(
        f"{kind} {expr.name!r} not found", did_you_mean(expr.name, names, f"{kind}s")
    )


def insert_cast(value: TypedExpr, target_type: DType) -> TypedExpr:
    """Wraps a value in a cast node, unless it already has the target type."""
    if value.dtype == target_type:
        return value
    if value.dtype == NULL:
        return TypedExpr(Lit(None, target_type), target_type)
    return TypedExpr(Call("cast", (value.node,), (target_type,)), target_type, (value,))


def unify_types(op: str, args: tuple[TypedExpr, ...]) -> tuple[DType, tuple[TypedExpr, ...]]:
    """Casts the arguments to a common type, and returns the type and the cast arguments."""
    arg_types = {arg.dtype for arg in args} - {NULL}
    if len(arg_types) == 1:
        dtype = arg_types.pop()
    elif arg_types and arg_types <= set(NUMERIC_TYPES):
        dtype = "float"
    elif not arg_types:
        raise DefinitionError(f"all arguments of {_symbol(op)} are null", "Cast one of them.")
    else:
        message = f"{_symbol(op)} mixes {' and '.join(sorted(arg_types))}"
        raise DefinitionError(message, _mixed_types_hint(arg_types))
    return dtype, tuple(insert_cast(arg, dtype) for arg in args)


def _mixed_types_hint(arg_types: set[DType]) -> str:
    if any("<" in kind for kind in arg_types):
        return "Use scalars, or lists with the same element type."
    if "time" in arg_types and arg_types & set(NUMERIC_TYPES):
        return (
            "Subtract two timestamps to get seconds, which you can compare with a number or with "
            "days(7). To shift a timestamp, add a duration: col('at') + days(7)."
        )
    if arg_types == {"str", "time"}:
        return "Specify a timestamp as datetime(2024, 1, 1, tzinfo=UTC), or cast a string column."
    if arg_types == {"str", "float"}:
        return "Cast one side to the type of the other. For a duration, use days(3), not a string."
    return "Cast one side to the type of the other."


def _symbol(op: str) -> str:
    return OPERATOR_SYMBOLS.get(op, op)


def _type_error(op: str, dtypes: tuple[DType, ...], supported_types: str) -> DefinitionError:
    return DefinitionError(
        f"{_symbol(op)} does not accept {', '.join(dtypes)}", f"Use {supported_types}."
    )


def _infer_arithmetic(expr: Call, args: tuple[TypedExpr, ...]) -> TypedExpr:
    if expr.op == "sub" and {arg.dtype for arg in args} == {"time"}:
        return TypedExpr(expr, "float", args)
    dtype, args = unify_types(expr.op, args)
    if expr.op == "add" and dtype == "str":
        return TypedExpr(expr, "str", args)
    if dtype not in NUMERIC_TYPES:
        raise _type_error(
            expr.op,
            tuple(arg.dtype for arg in args),
            "numbers (+ also accepts strings, and - also accepts two timestamps)",
        )
    if expr.op == "div":
        return TypedExpr(expr, "float", tuple(insert_cast(arg, "float") for arg in args))
    return TypedExpr(expr, dtype, args)


def _infer_comparison(expr: Call, args: tuple[TypedExpr, ...]) -> TypedExpr:
    dtype, args = unify_types(expr.op, args)
    if "<" in dtype:
        raise _type_error(expr.op, (dtype,), "scalar values, not lists or maps")
    return TypedExpr(expr, "bool", args)


def _infer_clip(expr: Call, args: tuple[TypedExpr, ...]) -> TypedExpr:
    dtype, args = unify_types(expr.op, args)
    if dtype not in ("int", "float", "time"):
        raise _type_error(expr.op, (dtype,), "numbers or timestamps")
    low, high = expr.args[1:]
    if not (isinstance(low, Lit) and isinstance(high, Lit)) or None in (low.value, high.value):
        return TypedExpr(expr, dtype, args)
    if low.value > high.value:  # type: ignore[operator]
        raise DefinitionError(
            f"clip({low.value!r}, {high.value!r}): the lower bound exceeds the upper bound",
            "Swap the bounds.",
        )
    return TypedExpr(expr, dtype, args)


def _infer_common_type(expr: Call, args: tuple[TypedExpr, ...]) -> TypedExpr:
    dtype, args = unify_types(expr.op, args)
    return TypedExpr(expr, dtype, args)


def _infer_conditional(expr: Call, args: tuple[TypedExpr, ...]) -> TypedExpr:
    condition, *branches = args
    if condition.dtype != "bool":
        raise _type_error("when()", (condition.dtype,), "a bool condition")
    dtype, cast_branches = unify_types("then/otherwise", tuple(branches))
    return TypedExpr(expr, dtype, (condition, *cast_branches))


def _type_rule(
    allowed_types: tuple[DType, ...],
    description: str,
    result: DType | None = None,
    *,
    null_as: DType = NULL,
    cast_args: bool = False,
) -> TypeRule:
    """Returns a type rule for operations whose arguments must have an ``allowed_types`` type.

    The result type defaults to the first argument's type. Nulls get the type ``null_as``. If
    ``cast_args`` is true, the arguments are cast to the result type.
    """

    def rule(expr: Call, args: tuple[TypedExpr, ...]) -> TypedExpr:
        args = tuple(insert_cast(arg, null_as) if arg.dtype == NULL else arg for arg in args)
        if any(arg.dtype not in allowed_types for arg in args):
            raise _type_error(expr.op, tuple(arg.dtype for arg in args), description)
        dtype = result or args[0].dtype
        return TypedExpr(
            expr, dtype, tuple(insert_cast(a, dtype) for a in args) if cast_args else args
        )

    return rule


def _infer_length(expr: Call, args: tuple[TypedExpr, ...]) -> TypedExpr:
    if args[0].dtype != "str" and not args[0].dtype.startswith("list<"):
        raise _type_error(expr.op, (args[0].dtype,), "a str or a list")
    return TypedExpr(expr, "int", args)


def _infer_cast(expr: Call, args: tuple[TypedExpr, ...]) -> TypedExpr:
    source, target = args[0].dtype, str(expr.params[0])
    if source != target and source != NULL and (source, target) not in CASTS:
        raise DefinitionError(f"{source} cannot be cast to {target}", _cast_hint(source, target))
    if isinstance(args[0].node, Lit) and source not in (target, NULL):
        _check_constant_cast(args[0].node, source, target)
    return insert_cast(args[0], target)


def _cast_hint(source: DType, target: DType) -> str:
    if (source, target) == ("time", "float"):
        return (
            "For seconds since 1970, use .cast(int) / 1e6. For elapsed time, subtract timestamps."
        )
    if (source, target) == ("float", "time"):
        return "For seconds since 1970, use (col('x') * 1e6).floor().cast(int).cast(datetime)."
    targets = sorted(to_type for from_type, to_type in CASTS if from_type == source)
    return f"Supported casts: {', '.join(targets)}." if targets else "Only scalars can be cast."


def _check_constant_cast(constant: Lit, source: DType, target: DType) -> None:
    """Raises DefinitionError if a constant cannot be cast to the target type."""
    try:
        CASTS[source, target](constant.value)
    except ValueStateError as error:
        raise DefinitionError(
            f"the constant {constant.value!r} cannot be cast to {target}: {error.what}",
            f"Use a constant of type {target}.",
        ) from None


_VECTOR_TYPES = ("list<float>", "list<int>")
_TYPE_RULES: dict[str, TypeRule] = {
    **dict.fromkeys(("add", "sub", "mul", "div", "floordiv", "mod"), _infer_arithmetic),
    **dict.fromkeys(("eq", "ne", "lt", "le", "gt", "ge", "is_in"), _infer_comparison),
    **dict.fromkeys(
        ("and", "or", "not"), _type_rule(("bool",), "a bool, such as a comparison", null_as="bool")
    ),
    **dict.fromkeys(("neg", "abs"), _type_rule(NUMERIC_TYPES, "a number")),
    **dict.fromkeys(
        ("log", "sqrt", "floor", "ceil", "geo_distance"),
        _type_rule(NUMERIC_TYPES, "numbers", "float", cast_args=True),
    ),
    **dict.fromkeys(("lower", "upper", "strip", "substring"), _type_rule(("str",), "a str")),
    **dict.fromkeys(
        ("contains", "ends_with", "starts_with"), _type_rule(("str",), "a str", "bool")
    ),
    **dict.fromkeys(
        ("dot", "cosine"),
        _type_rule(_VECTOR_TYPES, "two lists of numbers", "float", null_as="list<float>"),
    ),
    **dict.fromkeys(TIME_PARTS, _type_rule(("time",), "a time", "int")),
    "cast": _infer_cast,
    "clip": _infer_clip,
    "fill_null": _infer_common_type,
    "hash_bucket": _type_rule(("str", "int"), "a str or an int", "int"),
    "if": _infer_conditional,
    "in_zone": _infer_in_zone,
    "is_null": lambda expr, args: TypedExpr(expr, "bool", args),
    "length": _infer_length,
}

_INFALLIBLE_OPS = frozenset(
    {
        *("and", "or", "not", "is_null", "fill_null", "if", "is_in", "clip"),
        *("eq", "ne", "lt", "le", "gt", "ge"),
        *("lower", "upper", "strip", "length", "substring", "hash_bucket"),
        *("contains", "ends_with", "starts_with"),
        *TIME_PARTS,
        *("log", "sqrt", "floor", "ceil", "geo_distance", "div", "dot", "cosine"),
    }
)
_OVERFLOW_OPS = frozenset({"add", "sub", "mul", "floordiv", "mod", "neg", "abs"})
_SAFE_CASTS = frozenset({("int", "float"), ("bool", "int"), ("bool", "float"), ("time", "int")})


def can_fail(tree: TypedExpr) -> bool:
    """Whether evaluating the expression can produce an error for some input."""
    return _node_can_fail(tree) or any(can_fail(arg) for arg in tree.args)


def failure_causes(tree: TypedExpr) -> Iterator[str]:
    """Yields a description of each way the expression can fail. Causes may repeat."""
    for arg in tree.args:
        yield from failure_causes(arg)
    node = tree.node
    if not (isinstance(node, Call) and _node_can_fail(tree)):
        return
    if node.op == "cast":
        names = " or ".join(repr(name.removeprefix("@")) for name in node.names())
        yield f"a value{f' from {names}' if names else ''} that cannot be cast to {tree.dtype}"
    else:
        yield "an unknown time zone" if node.op == "in_zone" else "a 64-bit integer overflow"


def _node_can_fail(tree: TypedExpr) -> bool:
    node = tree.node
    if not isinstance(node, Call) or node.op in _INFALLIBLE_OPS:
        return False
    if node.op == "in_zone":
        return not isinstance(node.args[1], Lit)
    if node.op == "cast":
        return (tree.args[0].dtype, tree.dtype) not in _SAFE_CASTS
    return not (node.op in _OVERFLOW_OPS and tree.args[0].dtype in ("float", "str"))
