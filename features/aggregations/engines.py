"""The algebras and kernels that aggregations are made of.

They are imported on first use, so that a client can define features without them.
"""

from __future__ import annotations

from tondo.features.system.lazy import lazy_exports

TYPE_CHECKING = False
if TYPE_CHECKING:
    from tondo.features.algebra.collections import Distinct, Quantiles, ValueHistogram
    from tondo.features.algebra.decay import Decayed
    from tondo.features.algebra.hyperloglog import HyperLogLog
    from tondo.features.algebra.kinds import Count, MinMax, TopK, Variance, create_sum
    from tondo.features.algebra.lists import create_first_last
    from tondo.features.algebra.moments import Moments, Statistic
    from tondo.features.algebra.ranking import Mode, Quantile
    from tondo.features.batch.decay import decayed
    from tondo.features.batch.distinct import approx_distinct, distinct
    from tondo.features.batch.event_values import checked_quantile, first_or_last_values
    from tondo.features.batch.groups import histogram
    from tondo.features.batch.moments import moments
    from tondo.features.batch.picks import min_or_max, top_k_values
    from tondo.features.batch.ranking import approx_quantiles, mode
    from tondo.features.batch.sums import count_events
else:
    __getattr__, __dir__ = lazy_exports(__name__)
