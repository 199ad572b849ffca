"""Creates the algebra for each kind of aggregation."""

from __future__ import annotations

from tondo.features.algebra import kinds
from tondo.features.algebra.collections import Distinct, Quantiles, ValueHistogram
from tondo.features.algebra.decay import Decayed
from tondo.features.algebra.hyperloglog import HyperLogLog
from tondo.features.algebra.interface import Algebra
from tondo.features.algebra.lists import get_field_decoder, get_list_decoder
from tondo.features.algebra.moments import Moments
from tondo.features.algebra.ranking import DistinctFirstLast, Mode, Quantile
from tondo.features.language.aggregations import Aggregation
from tondo.features.values.dtypes import DType, field_dtypes, is_list


def create_algebra(spec: Aggregation, dtype: DType) -> Algebra:
    """Returns the algebra for inputs of type ``dtype``, without groups, windows or failures."""
    match kind := spec.kind:
        case "count":
            return kinds.Count()
        case "sum" | "mean":
            return kinds.FloatSum(kind) if dtype == "float" else kinds.IntSum(kind)
        case "variance" | "stddev":
            return kinds.Variance(kind, spec.is_population)
        case "min" | "max":
            return kinds.MinMax(kind)
        case "last" if spec.position is not None:
            decode = get_field_decoder(field_dtypes(dtype), spec.position)
            return kinds.FirstLast(kind, spec.k, decode)
        case "first" | "last":
            algebra = DistinctFirstLast if spec.is_distinct else kinds.FirstLast
            return algebra(kind, spec.k, get_list_decoder(dtype) if is_list(dtype) else None)
        case "top_k":
            return kinds.TopK(spec.k or 1)
        case "distinct":
            return Distinct()
        case "histogram":
            return ValueHistogram()
        case "mode":
            return Mode()
        case "approx_distinct":
            return HyperLogLog()
        case "approx_quantiles":
            return Quantiles(spec.quantiles)
        case "median" | "quantile":
            share = 0.5 if kind == "median" else spec.quantiles[0]
            return Quantile(share, is_exact=spec.event_count is not None)
        case "decayed_mean" | "decayed_sum":
            assert spec.half_life is not None
            return Decayed(kind, int(spec.half_life))
        case _:
            return Moments(kind, dtype, spec.is_population)
