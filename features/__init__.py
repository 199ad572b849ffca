"""Palette, the feature store: definitions, aggregations and expressions."""

from __future__ import annotations

from tondo.features.lazy import names_of

TYPE_CHECKING = False  # importing `typing` would take longer than this module
if TYPE_CHECKING:
    from tondo.features.aggregations import (
        Aggregation,
        approx_distinct,
        approx_quantiles,
        count,
        distinct,
        first,
        histogram,
        last,
        max,
        mean,
        min,
        stddev,
        sum,
        top_k,
        variance,
    )
    from tondo.features.definitions import (
        Entity,
        FeatureService,
        FeatureView,
        RequestView,
        Source,
        ViewRole,
    )
    from tondo.features.durations import Duration, days, hours, milliseconds, minutes, seconds
    from tondo.features.errors import (
        BadInput,
        Conflict,
        DamagedData,
        DefinitionError,
        FeatureError,
        NotFound,
        TondoError,
        Unavailable,
    )
    from tondo.features.expecting import Expect
    from tondo.features.language.expressions import (
        Expr,
        col,
        cosine,
        dot,
        geo_distance,
        lit,
        query_time,
        ref,
        when,
    )
    from tondo.features.library import Library
    from tondo.features.outside.places import Delta, Iceberg, Parquet, Query
    from tondo.features.plan import ServicePlan, resolve

__all__ = [
    "Aggregation",
    "BadInput",
    "Conflict",
    "DamagedData",
    "DefinitionError",
    "Delta",
    "Duration",
    "Entity",
    "Expect",
    "Expr",
    "FeatureError",
    "FeatureService",
    "FeatureView",
    "Iceberg",
    "Library",
    "NotFound",
    "Parquet",
    "Query",
    "RequestView",
    "ServicePlan",
    "Source",
    "TondoError",
    "Unavailable",
    "ViewRole",
    "approx_distinct",
    "approx_quantiles",
    "col",
    "cosine",
    "count",
    "days",
    "distinct",
    "dot",
    "first",
    "geo_distance",
    "histogram",
    "hours",
    "last",
    "lit",
    "max",
    "mean",
    "milliseconds",
    "min",
    "minutes",
    "query_time",
    "ref",
    "resolve",
    "seconds",
    "stddev",
    "sum",
    "top_k",
    "variance",
    "when",
]

if not TYPE_CHECKING:  # which would take every name for one of these
    __getattr__, __dir__ = names_of(
        "tondo.features",
        {
            "aggregations": "Aggregation approx_distinct approx_quantiles count distinct first "
            "histogram last max mean min stddev sum top_k variance",
            "definitions": "Entity FeatureService FeatureView RequestView Source ViewRole",
            "durations": "Duration days hours milliseconds minutes seconds",
            "expecting": "Expect",
            "errors": "BadInput Conflict DamagedData DefinitionError FeatureError NotFound "
            "TondoError Unavailable",
            "language.expressions": "Expr col cosine dot geo_distance lit query_time ref when",
            "library": "Library",
            "outside.places": "Delta Iceberg Parquet Query",
            "plan": "ServicePlan resolve",
        },
    )
