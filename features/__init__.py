"""Palette, the feature store: definitions, aggregations and expressions."""

from __future__ import annotations

from tondo.features.compiled import install_finder
from tondo.features.system.lazy import lazy_exports

if __name__ == "features":  # in a checkout, this would load every module twice
    raise ModuleNotFoundError("import tondo.features instead of features", name=__name__)

install_finder()  # every package with compiled modules imports this one first

TYPE_CHECKING = False  # importing `typing` would take longer than this module
if TYPE_CHECKING:
    from tondo.features.aggregations.approx_distinct import approx_distinct
    from tondo.features.aggregations.approx_quantiles import approx_quantiles
    from tondo.features.aggregations.corr import corr
    from tondo.features.aggregations.count import count
    from tondo.features.aggregations.cov import cov
    from tondo.features.aggregations.decayed_mean import decayed_mean
    from tondo.features.aggregations.decayed_sum import decayed_sum
    from tondo.features.aggregations.distinct import distinct
    from tondo.features.aggregations.first import first
    from tondo.features.aggregations.histogram import histogram
    from tondo.features.aggregations.kurtosis import kurtosis
    from tondo.features.aggregations.last import last
    from tondo.features.aggregations.max import max
    from tondo.features.aggregations.mean import mean
    from tondo.features.aggregations.median import median
    from tondo.features.aggregations.min import min
    from tondo.features.aggregations.mode import mode
    from tondo.features.aggregations.quantile import quantile
    from tondo.features.aggregations.skew import skew
    from tondo.features.aggregations.slope import slope
    from tondo.features.aggregations.stddev import stddev
    from tondo.features.aggregations.sum import sum
    from tondo.features.aggregations.top_k import top_k
    from tondo.features.aggregations.variance import variance
    from tondo.features.authoring import FeatureView, Label, RequestView, Source
    from tondo.features.definitions.derivations import RayData, Select
    from tondo.features.definitions.expectations import Expect
    from tondo.features.definitions.external_tables import Delta, Iceberg, Orc, Parquet, Query
    from tondo.features.definitions.horizon import Horizon, forecast_time
    from tondo.features.definitions.library import Library, resolve
    from tondo.features.definitions.plan import ServicePlan
    from tondo.features.definitions.sources import Entity
    from tondo.features.definitions.views import FeatureService, ViewRole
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
    from tondo.features.language.aggregations import Aggregation, events
    from tondo.features.language.event_sequences import last_events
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
    from tondo.features.language.functions.choices import coalesce, greatest, least
    from tondo.features.language.functions.lists import concat_list
    from tondo.features.language.functions.numbers import atan2
    from tondo.features.language.previous import previous
    from tondo.features.language.python_functions import function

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
    "Horizon",
    "Iceberg",
    "Label",
    "Library",
    "NotFound",
    "Orc",
    "Parquet",
    "Query",
    "RayData",
    "RequestView",
    "Select",
    "ServicePlan",
    "Source",
    "TondoError",
    "Unavailable",
    "ViewRole",
    "approx_distinct",
    "approx_quantiles",
    "atan2",
    "coalesce",
    "col",
    "concat_list",
    "corr",
    "cosine",
    "count",
    "cov",
    "days",
    "decayed_mean",
    "decayed_sum",
    "distinct",
    "dot",
    "events",
    "first",
    "forecast_time",
    "function",
    "geo_distance",
    "greatest",
    "histogram",
    "hours",
    "kurtosis",
    "last",
    "last_events",
    "least",
    "lit",
    "max",
    "mean",
    "median",
    "milliseconds",
    "min",
    "minutes",
    "mode",
    "previous",
    "quantile",
    "query_time",
    "ref",
    "resolve",
    "seconds",
    "skew",
    "slope",
    "stddev",
    "sum",
    "top_k",
    "variance",
    "when",
]

if not TYPE_CHECKING:  # with __getattr__, a type checker would accept any name

    def _reject_unknown_name(package, name):
        from tondo.features.definitions.hints import unknown_name_error

        raise unknown_name_error(package, name, __all__)

    __getattr__, __dir__ = lazy_exports(__name__, _reject_unknown_name)
