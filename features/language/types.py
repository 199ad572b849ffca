"""Infers the types of expressions from the functions' signatures, and rejects invalid ones."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Aggregated, Call, Col, Expr, Lit, QueryTime, Ref
from tondo.features.language.functions.casts import CAST_OPS, LENIENT_CASTS, find_cast
from tondo.features.language.functions.registry import FUNCTIONS, NUMBERS, Function, Overload, Unit
from tondo.features.language.previous import reject_previous
from tondo.features.language.python_calls import PYTHON_FUNCTION, parameter_types, python_overload
from tondo.features.user_code.specs import PYTHON_OP
from tondo.features.values.dtypes import DType, element_dtype
from tondo.features.values.naming import did_you_mean

NULL = "null"


@dataclass(frozen=True, slots=True)
class TypedExpr:
    """A type-annotated expression node, with its arguments cast to the required types."""

    node: Expr
    dtype: DType
    args: tuple[TypedExpr, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class TypedCall(TypedExpr):
    """A type-annotated call, with the implementation for its types."""

    node: Call
    function: Function
    overload: Overload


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
    function = PYTHON_FUNCTION if expr.op == PYTHON_OP else FUNCTIONS.get(expr.op)
    if function is None:
        raise DefinitionError(
            f"function {expr.op!r} not found",
            "Upgrade Tondo to the release that stored this definition.",
        )
    if function.calendar is None:
        for arg in expr.args:
            _reject_local_time(arg)
    args = tuple(annotate_types(arg, schema) for arg in expr.args)
    if function is PYTHON_FUNCTION:
        dtypes = parameter_types(expr, [arg.dtype for arg in args])
        overload, args = python_overload(expr, dtypes), tuple(map(insert_cast, args, dtypes))
        return TypedCall(
            node=expr, dtype=overload.result, args=args, function=function, overload=overload
        )
    if expr.op in CAST_OPS:  # the only functions whose type is a parameter
        target = str(expr.params[0])
        if expr.op == "try_cast" and (cast := LENIENT_CASTS.get((args[0].dtype, target))):
            return TypedCall(node=expr, dtype=target, args=args, function=function, overload=cast)
        return insert_cast(args[0], target)
    if function.is_reduction and isinstance(args[0], TypedCall) and args[0].node.op == "values":
        args = (*args[0].args, *args[1:])  # saves sorting the map
    return _resolve_overload(function, expr, args)


def _reject_local_time(expr: Expr) -> None:
    """Rejects ``in_zone()`` without a calendar part; other operations would treat it as UTC."""
    if isinstance(expr, Call) and expr.op == "in_zone":
        raise DefinitionError(
            "in_zone() must be followed by a calendar part, truncate() or strftime()",
            "For example, use in_zone(…).hour(). To compare, subtract or store timestamps, remove "
            "in_zone(); those operations do not depend on the time zone. To add calendar days, "
            "use in_zone(…).offset_by('1d').",
        )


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
    overload = find_cast(value.node, value.dtype, target_type)
    node = Call("cast", (value.node,), (target_type,))
    return TypedCall(
        node=node, dtype=target_type, args=(value,), function=FUNCTIONS["cast"], overload=overload
    )


def _resolve_overload(function: Function, expr: Call, args: tuple[TypedExpr, ...]) -> TypedCall:
    dtypes = [arg.dtype for arg in args]
    if set(dtypes) == {NULL} and len(function.overloads) > 1:
        raise _type_error(function, dtypes)
    for overload in function.overloads:
        if types := _match(overload, dtypes, is_operator=bool(function.symbol)):
            if function.check:
                function.check(expr)
            args = tuple(map(insert_cast, args, types))
            return TypedCall(
                node=expr, dtype=types[-1], args=args, function=function, overload=overload
            )
    raise _type_error(function, dtypes)


def _match(overload: Overload, dtypes: Sequence[DType], is_operator: bool) -> list[DType] | None:
    """Returns the types of the arguments and the result, or None if the overload does not fit."""
    patterns = overload.patterns(len(dtypes))
    if patterns is None:
        return None
    variable = ""
    if "T" in overload.signature:
        candidates = _variable_types(patterns, dtypes)
        candidates = {"float"} if candidates == set(NUMBERS) else candidates
        if len(candidates) != 1 or not candidates <= set(overload.types or candidates):
            return None
        (variable,) = candidates
    types = []
    for pattern, dtype in zip(patterns, dtypes, strict=True):
        choices = pattern.replace("T", variable).split("|")
        accepts_null = is_operator or pattern == "T" or len(choices) > 1
        if pattern == "any" or dtype in choices:
            types.append(dtype)
        elif (dtype == NULL and accepts_null) or (dtype, choices[0]) == ("int", "float"):
            types.append(choices[0])
        else:
            return None
    return [*types, overload.result.replace("T", variable)]


def _variable_types(patterns: Sequence[str], dtypes: Sequence[DType]) -> set[DType]:
    """Returns the types that the arguments have in the place of ``T``."""
    return {
        element_dtype(dtype) if "<" in pattern and "<" in dtype else dtype
        for pattern, dtype in zip(patterns, dtypes, strict=True)
        if "T" in pattern and dtype != NULL
    }


def _type_error(function: Function, dtypes: Sequence[DType]) -> DefinitionError:
    name = "then/otherwise" if function.op == "if" else function.name
    operands = set(dtypes[function.unit is Unit.CHOOSE :]) - {NULL}
    if not operands:
        return DefinitionError(f"all arguments of {name} are null", "Cast one of them.")
    if function.symbol and any(dtype.startswith(("map<", "list<")) for dtype in operands):
        return DefinitionError(
            f"{name} does not accept {', '.join(dtypes)}",
            "Operators need scalars, not lists or maps. Take one value with get(key), or reduce "
            "them with sum() or max(). For a mean per group, use mean(col('x')).by('group').",
        )
    has_one_type = function.unit in (Unit.SHARE, Unit.CHOOSE, Unit.COMPARE, Unit.PRODUCT)
    if has_one_type and len(operands) > 1 and operands != set(NUMBERS):
        return DefinitionError(
            f"{name} mixes {' and '.join(sorted(operands))}", _mixed_types_hint(operands)
        )
    if function.op == "if":
        name, dtypes = "when()", dtypes[:1]
    return DefinitionError(
        f"{name} does not accept {', '.join(dtypes)}", function.hint or _signature_hint(function)
    )


def _signature_hint(function: Function) -> str:
    words = {"int": "a number", "float": "a number", "list<T>": "a list", "map<str,T>": "a map"}
    first_types = (
        dtype
        for overload in function.overloads
        for pattern in overload.signature.split()[0].rstrip(",").split("|")
        for dtype in ((overload.types or ()) if pattern == "T" else (pattern,))
    )
    choices = dict.fromkeys(words.get(dtype, f"a {dtype}") for dtype in first_types)
    return f"Use {' or '.join(choices)}, as in {next(iter(function.examples))}."


def _mixed_types_hint(arg_types: set[DType]) -> str:
    if any("<" in kind for kind in arg_types):
        return "Use scalars, or lists with the same element type."
    if "time" in arg_types and arg_types & set(NUMBERS):
        return (
            "Subtract two timestamps to get seconds, which you can compare with a number or with "
            "days(7). To shift a timestamp, add a duration: col('at') + days(7)."
        )
    if arg_types == {"str", "time"}:
        return "Specify a timestamp as datetime(2024, 1, 1, tzinfo=UTC), or cast a string column."
    if arg_types == {"str", "float"}:
        return "Cast one side to the type of the other. For a duration, use days(3), not a string."
    return "Cast one side to the type of the other."


def can_fail(tree: TypedExpr) -> bool:
    """Whether evaluating the expression can produce an error for some input."""
    return any(failure_causes(tree))


def failure_causes(tree: TypedExpr) -> Iterator[str]:
    """Yields a description of each way the expression can fail. Causes may repeat."""
    for arg in tree.args:
        yield from failure_causes(arg)
    if isinstance(tree, TypedCall):
        fails = tree.overload.fails
        if cause := fails if isinstance(fails, str) else fails(tree.node):
            yield cause
