"""Recomputes logged features from history, scores them again, and explains every difference."""

from __future__ import annotations

import itertools
import shutil
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.app.errors import Conflict, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.serving.replay.service.history_changes import HistoryChanges
from tondo.app.serving.replay.service.parts import (
    LogPart,
    ValueState,
    mapper_for,
    request_starts,
    value_states,
)
from tondo.app.serving.replay.service.reasons import Reason, ReasonCounts
from tondo.app.serving.replay.service.scoring import different_scores, different_values
from tondo.features.batch.kernel import PointInTimeFeatures
from tondo.features.batch.queries import Mask
from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.online.function_use import plan_functions
from tondo.features.online.position_join.join import PositionJoin
from tondo.features.online.recomputing.positions import UNAVAILABLE
from tondo.features.user_code.failures import FunctionUnavailable
from tondo.training.package import Runtime
from tondo.training.package.answer import PREDICTION
from tondo.training.package.arrays import Floats
from tondo.training.package.scoring import score_table

RECOMPUTED = "recomputed"
"""Names a part's saved batch scores, and the recomputed outputs that differ from the log."""
ALTERED_PREFIX = "__altered:"
"""With a table's name: a column of ``RECOMPUTED`` that marks the rows whose history has changed."""
SUBSTITUTED_PREFIX = "__substituted:"
"""Likewise for the rows in which the store had no usable values from that table."""
ERROR_PREFIX = "__error:"
"""With an output's name: a column of ``RECOMPUTED`` that marks the rows for which it fails."""
_HISTORY_REASONS = (
    Reason.ERASED,
    Reason.REPLACED,
    Reason.EXPIRED,
    Reason.BACKFILL,
    Reason.EXTERNAL,
    Reason.SNAPSHOT_EXPIRED,
)
_ROUNDING_TOLERANCE = 1e-4
_MAX_FUTILE_REQUESTS = 200


def reproduce(
    platform: Platform, parts: Sequence[LogPart], folder: Path, on_part: Callable[[LogPart], None]
) -> tuple[ReasonCounts, HistoryChanges]:
    """Reproduces parts that share a plan, and saves ``RECOMPUTED`` for each of them."""
    changes = HistoryChanges(platform, parts)
    check = partial(_check_parts, platform, parts, changes, folder, on_part)
    try:
        counts = check()
        # Finding backfills can take a scan for each version, so a clean replay skips it.
        has_differences = counts.rows(Reason.UNEXPLAINED, Reason.FUNCTION, *_HISTORY_REASONS)
        if has_differences and changes.find_backfills(parts):
            counts = check()
    except (NotFound, Conflict, FunctionUnavailable) as error:
        counts = ReasonCounts()
        for part in parts:
            counts.add(Reason.UNAVAILABLE, part.log(), detail=f"Cause: {error.what}")
            part.save(RECOMPUTED, part.log().select([PREDICTION]))
    return counts, changes


def _check_parts(
    platform: OfflineStores,
    parts: Sequence[LogPart],
    changes: HistoryChanges,
    folder: Path,
    on_part: Callable[[LogPart], None],
) -> ReasonCounts:
    plan, counts = parts[0].package.plan, ReasonCounts()
    roles = {view.role: view.role for view in plan.views}
    join = PositionJoin(plan, [part.path for part in parts], roles, folder)

    def check(runtime: Runtime, index: int) -> tuple[LogPart, ReasonCounts]:
        part_check = _PartCheck(parts[index], changes)
        return parts[index], part_check.run(join.outputs(index), runtime)

    with mapper_for(plan) as run:
        join.compute(platform.lake(), changes.backfills, run, changes.boundaries)
        for package, indexes in itertools.groupby(range(len(parts)), lambda i: parts[i].package):
            with closing(package.open_runtime()) as runtime:
                for part, part_counts in run(partial(check, runtime), indexes):
                    counts.update(part_counts)
                    on_part(part)
    shutil.rmtree(folder)
    return counts


class _PartCheck:
    """Compares one part with its recomputed features and scores."""

    def __init__(self, part: LogPart, changes: HistoryChanges) -> None:
        self._part, self._changes, self._log = part, changes, part.log()
        no_rows = np.zeros(part.rows, dtype=bool).copy
        self._masks, self._altered = (
            defaultdict[Reason, Mask](no_rows),
            defaultdict[str, Mask](no_rows),
        )
        self._features = defaultdict[Reason, set[str]](set)

    def run(self, features: PointInTimeFeatures, runtime: Runtime) -> ReasonCounts:
        part, log, outputs = self._part, self._log, features.columns
        recomputed = {ERROR_PREFIX + name: pa.array(mask) for name, mask in features.errors.items()}
        for output in part.package.plan.outputs:
            differs = different_values(log[output.column], outputs[output.column])
            if differs.any():
                recomputed[output.column] = outputs[output.column]
            if differs.any() or value_states(log, output.column).any():
                is_error = features.errors.get(output.column, np.zeros(part.rows, dtype=bool))
                self._explain_values(
                    select_outputs(part.package.plan, [output.column]), differs, is_error
                )
        # Where all features match, scoring the logged ones is scoring the recomputed ones.
        scores = score_table(f"version {part.version}", part.package, runtime, log)
        self._explain_scores(scores, runtime)
        recomputed[PREDICTION] = part.package.manifest.answer.column(scores)
        part.save(RECOMPUTED, pa.table({**recomputed, **self._altered}))
        counts, is_counted = ReasonCounts(), np.zeros(part.rows, dtype=bool)
        for reason in (each for each in Reason if each in self._masks):
            rows = log.select(["request_id", "row"]).filter(self._masks[reason] & ~is_counted)
            counts.add(reason, rows, self._features[reason])
            is_counted |= self._masks[reason]
        return counts

    def _explain_values(self, plan: ServicePlan, differs: Mask, is_error: Mask) -> None:
        """Finds a reason for each difference in a plan's only output.

        Where its recomputation ``is_error``, the default is what had to be served.
        """
        (output,) = plan.outputs
        states = value_states(self._log, output.column)
        differs = (differs | (states > ValueState.ERROR)) & ~(
            is_error & (states == ValueState.DEFAULT)
        )
        for view in plan.views:
            differs |= self._part.positions(view.role).versions == UNAVAILABLE
        causes = [(Reason.SUBSTITUTE, states != ValueState.COMPUTED), *self._causes(plan)]
        for reason, is_possible in [*causes, (Reason.UNEXPLAINED, differs)]:
            if (rows := differs & is_possible).any():
                self._masks[reason] |= rows
                self._features[reason].add(output.ref)
                differs = differs & ~rows
                for view in plan.views if reason is Reason.SUBSTITUTE else ():
                    self._altered[SUBSTITUTED_PREFIX + view.view.source.table] |= rows
                for view in plan.views if reason in _HISTORY_REASONS else ():
                    self._altered[ALTERED_PREFIX + view.view.source.table] |= rows

    def _causes(self, plan: ServicePlan) -> Iterator[tuple[Reason, Mask]]:
        for view in plan.views:
            yield from self._changes.causes(view, self._part, self._log)
        yield Reason.FUNCTION, np.full(self._part.rows, bool(plan_functions(plan)))
        fields = {n for request in plan.requests for _, e in request.derived for n in e.names()}
        for name in fields.union(*(view.request_columns for view in plan.views)):
            if plan.request_columns.get(name) == "float":
                yield Reason.NON_FINITE, self._part.requests()[name].is_null().to_numpy()

    def _explain_scores(self, scores: Floats, runtime: Runtime) -> None:
        package = self._part.package
        answer = package.manifest.answer
        # Earlier releases logged quantiles that could cross.
        logged_scores = answer.sort_quantiles(answer.scores(self._log[PREDICTION]))
        differs = different_scores(logged_scores, scores)
        if not differs.any():
            return
        self._retry_by_request(logged_scores, differs, runtime)
        is_close = np.isclose(logged_scores, scores, _ROUNDING_TOLERANCE, _ROUNDING_TOLERANCE)
        if package.manifest.parity.served == "trees" and answer.kind == "probability":
            is_close[:] = False  # these round alike on every machine
        causes = [
            (Reason.ROUNDING, np.asarray(is_close.reshape(len(scores), -1).all(axis=1))),
            (Reason.MODEL_CODE, np.full(len(scores), package.has_own_code)),
            # An erasure also removes the key from other entities' logged features.
            *(
                (reason, is_possible & _may_lack_key(self._log, package.plan))
                for reason, is_possible in self._causes(package.plan)
                if reason is Reason.ERASED
            ),
            (Reason.UNEXPLAINED, differs),
        ]
        for reason, is_possible in causes:
            self._masks[reason] |= differs & is_possible
            differs = differs & ~is_possible

    def _retry_by_request(self, logged_scores: Floats, differs: Mask, runtime: Runtime) -> None:
        """Clears ``differs`` for the rows that match if scored as served, one request at a time.

        Matrix products round differently for each batch size.
        """
        matrix = self._part.package.prepare_table(self._log)
        starts, futile_count = request_starts(self._log), 0
        ends, needs_retry = (
            np.append(starts[1:], len(differs)),
            np.logical_or.reduceat(differs, starts),
        )
        for start, end in zip(
            starts[needs_retry].tolist(), ends[needs_retry].tolist(), strict=True
        ):
            scores = runtime.predict(matrix[start:end])
            differs[start:end] &= different_scores(logged_scores[start:end], scores)
            futile_count = futile_count + 1 if differs[start:end].any() else 0
            if futile_count == _MAX_FUTILE_REQUESTS:
                return


def _may_lack_key(log: pa.Table, plan: ServicePlan) -> Mask:
    """Marks the rows with a feature that an erasure may have nulled or shortened."""
    columns = [log[output.column] for output in plan.outputs]
    if any(pa.types.is_nested(column.type) for column in columns):
        return np.ones(log.num_rows, dtype=bool)
    return np.asarray(np.logical_or.reduce([column.is_null().to_numpy() for column in columns]))
