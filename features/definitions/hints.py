"""Hints for unknown attributes of definitions and of the ``tondo.features`` module."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Any

from tondo.features.errors import DefinitionError
from tondo.features.language.attributes import UnknownAttribute
from tondo.features.language.expressions import Expr
from tondo.features.values.naming import did_you_mean


def _expand(hints: dict[str, str]) -> dict[str, str]:
    return {name: hint for names, hint in hints.items() for name in names.split()}


_MODULE_HINTS = _expand(
    {
        "avg average": "Use mean(col('x')).",
        "std stdev sd stddev_samp stddev_pop": "Use stddev(col('x')).",
        "var var_samp var_pop": "Use variance(col('x')).",
        "lag shift prev diff": "For the value in the event before, use previous(col('x')) inside "
        "an aggregation. For an earlier window, use over(days(7), ending=days(28)).",
        "lead": "Features cannot read the future. For a label, use store.join(…, label=…).",
        "nunique n_unique count_distinct countDistinct unique": "Use distinct(col('x')).",
        "approx_count_distinct": "Use approx_distinct(col('x')).",
        "len size": "Use count() for events, and col('x').length() for a string or a list.",
        "count_if": "Use count().where(col('x') > 0).",
        "percentile": "Use quantile(col('x'), 0.9).",
        "value_counts": "Use histogram(col('x')).",
        "latest last_k last_n collect_list": "Use last(col('x')), or last(col('x'), k=10).",
        "sequence struct": "For aligned lists, use last_events(['item_id', 'price'], k=10).",
        "ewm ewma ewm_mean": "Use decayed_mean(col('x'), half_life=days(7)). It decays with time, "
        "not per row.",
        "arg_max argmax max_by": "Use max(col('x')).by('shop').arg_max().",
        "arg_min argmin min_by": "Use min(col('x')).by('shop').arg_min().",
        "rolling window Window": "Use over(), as in sum(col('x')).over(days(7)).",
        "rows": "Use events(), as in mean(col('x')).over(events(30)).",
        "weeks months years": "Use a number of days, such as days(7) or days(30).",
        "now today current_timestamp": "Use query_time().",
        "column Column Field": "Use col('x').",
        "case iff if_else where": "Use when(condition).then(x).otherwise(y). To filter events, "
        "use count().where(condition).",
        "concat concat_str": "Join strings with +, as in col('a') + '/' + col('b').",
        "pow power": "Use **, as in col('x') ** 2.",
        "OnDemandFeatureView": "Use RequestView.",
        "FeatureStore open": "Use tondo.open().",
    }
)
_DEFINITION_HINTS = _expand(
    {
        "apply save register": "Put it in a project, and call store.apply(folder).",
        "join collect compute run show head to_df to_pandas get_historical_features": "Definitions "
        "hold no data. Use store.join(rows, view), or view.test(rows, at=…).",
        "get get_online_features": "Use store.get('view:*', keys).",
        "materialize": "Use store.materialize('view').",
        "ingest insert": "Use store.ingest('source', rows).",
        "alias": "Use view.as_('name', key={…}).",
        "filter where": "Filter an aggregation, as in count().where(col('x') > 0).",
    }
)


class SuggestsAttributes:
    """Base class of definitions, which raise UnknownAttribute with a hint for an unknown name."""

    __slots__ = ()

    if not TYPE_CHECKING:  # type checkers would accept every attribute

        def __getattr__(self, name):
            # copy and pickle probe for private names, and fields are unset while unpickling.
            if name.startswith("_") or hasattr(type(self), name):
                return object.__getattribute__(self, name)
            raise UnknownAttribute(
                f"{type(self).__name__} has no attribute {name!r}", _attribute_hint(self, name)
            )


def _attribute_hint(definition: Any, name: str) -> str:
    def read(owner: Any, field: str) -> Any:
        return getattr(owner, field, None) if hasattr(type(owner), field) else None

    for member in read(definition, "views") or (definition,):
        view = read(member, "view") or member
        if name in (read(view, "features") or ()):
            ref = f"{read(member, 'role') or view.name}:{name}"
            return (
                f"Refer to this feature as {ref!r}, or as ref({ref!r}) in an expression. Its "
                f"definition is the view's features[{name!r}]."
            )
    if any(name in (read(definition, field) or ()) for field in ("schema", "request", "keys")):
        return f"Refer to this column as col({name!r})."
    attributes = (each for each in dir(definition) if not each.startswith("_"))
    return _DEFINITION_HINTS.get(name) or did_you_mean(name, attributes, "attributes")


def reject_frame(context: str, name: str, value: Any) -> None:
    """Raises DefinitionError if an argument is a data frame, where a source is needed."""
    if any(
        hasattr(type(value), method) for method in ("__arrow_c_stream__", "group_by", "groupby")
    ):
        raise DefinitionError(
            f"{context}: {name}= cannot be a {type(value).__name__}: definitions hold no data",
            "Define source = Source.from_frame('name', frame, event_time='column') and use that. "
            "Load its rows with store.ingest(source, frame).",
        )


def unknown_name_error(package: str, name: str, exports: Collection[str]) -> UnknownAttribute:
    """Builds the error for a name that ``tondo`` or ``tondo.features`` does not export."""
    if package == "tondo.features":
        hint = _function_hint(name, exports)
    else:
        hint = (
            f"{did_you_mean(name, exports, 'names')} Features are defined with tondo.features, "
            "and models with tondo.training."
        )
    return UnknownAttribute(f"module {package!r} has no attribute {name!r}", hint)


def _function_hint(name: str, exports: Collection[str]) -> str:
    if name in _MODULE_HINTS:
        return _MODULE_HINTS[name]
    if name.lower() in exports:
        return f"Did you mean {name.lower()}?"
    if hasattr(Expr, name):
        duration_hint = f" For a duration, use {name}s(1)." if f"{name}s" in exports else ""
        return f"It is a method of expressions, as in col('x').{name}(…).{duration_hint}"
    return did_you_mean(name, exports, "names")
