"""Gives a candidate its features for logged requests, changing only what it defines differently."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.app.errors import BadInput
from tondo.app.serving.replay.results import ReplayedFeature
from tondo.app.serving.replay.service.candidate import Candidate
from tondo.app.serving.replay.service.feature_changes import position_roles
from tondo.app.serving.replay.service.history_changes import HistoryChanges
from tondo.app.serving.replay.service.parts import LogPart, ValueState, value_states
from tondo.app.serving.replay.service.reproduction import (
    ALTERED_PREFIX,
    ERROR_PREFIX,
    RECOMPUTED,
    SUBSTITUTED_PREFIX,
)
from tondo.app.serving.replay.service.scoring import different_values
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.kernel import PointInTimeFeatures
from tondo.features.batch.queries import Mask
from tondo.features.definitions.plan import OutputFeature, select_outputs
from tondo.features.lineage.output_changes import changed_outputs, minimal_plan
from tondo.features.offline.hybrid.boundary import boundary_key
from tondo.features.offline.lake import Lake
from tondo.features.online.comparable import expired_before
from tondo.features.online.position_join.event_buckets import Mapper
from tondo.features.online.position_join.join import PositionJoin
from tondo.features.online.recomputing.backfills import with_joined_views
from tondo.features.values.dtypes import to_arrow


class CandidateFeatures:
    """A candidate's features for parts that share a served plan.

    ``plan`` has the outputs that must be computed. Raises BadInput if the requests lack an input.
    """

    def __init__(self, candidate: Candidate, parts: Sequence[LogPart], folder: Path) -> None:
        self.parts, self._candidate, self._served = parts, candidate, parts[0].package.plan
        self._served_outputs = {output.column: output for output in self._served.outputs}
        outputs = {
            output.column: output
            for output in candidate.plan.outputs
            if candidate.package or self._counterpart(output)
        }
        self.outputs = outputs if candidate.package else self._served_outputs | outputs
        columns = outputs.keys() & changed_outputs(self._served, candidate.plan)
        self.plan = minimal_plan(candidate.plan, columns)
        self._check_inputs()
        self._new_errors: dict[tuple[int, str], int] = {}
        self._roles = position_roles(self._served, self.plan)
        self._join = PositionJoin(self.plan, [part.path for part in parts], self._roles, folder)

    @property
    def is_comparable(self) -> bool:
        """Whether the served models read all changed features. Others would dilute the effect."""
        outputs = self._candidate.plan.outputs
        return self._candidate.package is not None or all(map(self._counterpart, outputs))

    def describe(self) -> Iterator[ReplayedFeature]:
        """Lists the computed features, and which events each of them sees."""
        for output in self.plan.outputs:
            views = select_outputs(self.plan, [output.column]).views
            yield {
                "feature": output.ref,
                "change": "changed" if output.column in self._served_outputs else "new",
                "freshness": "served" if all(v.role in self._roles for v in views) else "request",
            }

    def compute(self, lake: Lake, changes: HistoryChanges, run: Mapper) -> None:
        """Joins the changed and new features, without the rows that the served versions lacked."""
        if not self.plan.views:
            return
        backfills = {role: changes.backfills.get(each, {}) for role, each in self._roles.items()}
        served_sources = {view.role: view.view.source for view in self._served.views}
        boundaries = {
            view.role: changes.boundaries[served]
            for view in self.plan.views
            if (served := self._roles.get(view.role, "")) in changes.boundaries
            and boundary_key(view.view.source) == boundary_key(served_sources[served])
        }
        self._join.compute(lake, backfills, run, boundaries)

    def read(self, index: int) -> pa.Table:
        """Returns all of the candidate's outputs for a part."""
        log, recomputed = self.parts[index].log(), self.parts[index].load(RECOMPUTED)
        computed = self._join.outputs(index)
        for name, is_error in computed.errors.items():
            was_computed = value_states(log, name) == ValueState.COMPUTED
            self._new_errors[index, name] = int((is_error & was_computed).sum())
        return pa.table(
            {name: self._values(o, log, recomputed, computed) for name, o in self.outputs.items()}
        )

    def count_new_errors(self) -> Counter[str]:
        """Counts, by feature, the rows read so far that only the candidate fails to compute."""
        counts = Counter[str]()
        for (_, name), count in self._new_errors.items():
            counts[self.outputs[name].ref] += count
        return +counts

    def lacks_history(self, index: int, now: int) -> Mask:
        """Marks the rows whose computed features would show changes to the lake as an effect."""
        part = self.parts[index]
        recomputed, mask = part.load(RECOMPUTED), np.zeros(part.rows, dtype=bool)
        for view in chain.from_iterable(map(with_joined_views, self.plan.views)):
            mask |= to_micros_array(part.log()["at"]) < expired_before(view, now)
            if (name := ALTERED_PREFIX + view.view.source.table) in recomputed.column_names:
                mask |= recomputed[name].to_numpy()
        return mask

    def lacked_store(self, index: int) -> Mask:
        """Marks the rows that cannot show the change, because the store failed for its tables."""
        part = self.parts[index]
        recomputed, mask = part.load(RECOMPUTED), np.zeros(part.rows, dtype=bool)
        for view in self.plan.views:
            if (name := SUBSTITUTED_PREFIX + view.view.source.table) in recomputed.column_names:
                mask |= recomputed[name].to_numpy()
        return mask

    def _counterpart(self, output: OutputFeature) -> OutputFeature | None:
        served = self._served_outputs.get(output.column)
        return served if served is not None and served.dtype == output.dtype else None

    def _values(
        self,
        output: OutputFeature,
        log: pa.Table,
        recomputed: pa.Table,
        computed: PointInTimeFeatures,
    ) -> pa.ChunkedArray:
        name, served, dtype = output.column, self._counterpart(output), to_arrow(output.dtype)
        states, no_rows = value_states(log, name), np.zeros(log.num_rows, dtype=bool)
        needs_default = (states == ValueState.ERROR) | (states == ValueState.DEFAULT)
        if name not in computed.columns:
            values = log[name].cast(dtype)
            if served is not None and served.default == output.default:
                return values
        else:
            values = pa.chunked_array([computed.columns[name]]).cast(dtype)
            # A value that was too stale to serve would have been so under any definition.
            is_stale = states == ValueState.DEFAULT
            is_equivalent = no_rows
            if served is not None:
                old_values = (recomputed if name in recomputed.column_names else log)[name]
                is_equivalent = ~different_values(old_values, computed.columns[name])
                is_stale = needs_default & old_values.is_valid().to_numpy()
                if (errors := ERROR_PREFIX + name) in recomputed.column_names:
                    # An error is stored as a null, but only an error gets the default.
                    is_equivalent &= ~recomputed[errors].to_numpy()
                if name in recomputed.column_names:
                    values = _replace(values, is_equivalent, log[name].filter(is_equivalent))
            needs_default = (needs_default & is_equivalent) | is_stale
            needs_default |= computed.errors.get(name, no_rows)
        defaults = pa.repeat(pa.scalar(output.default, dtype), int(needs_default.sum()))
        return _replace(values, needs_default, pa.chunked_array([defaults]))

    def _check_inputs(self) -> None:
        served = self._served
        logged = served.key_columns | served.request_columns | served.optional_columns
        for name, dtype in (self.plan.key_columns | self.plan.request_columns).items():
            if logged.get(name) != dtype:
                kind = "key" if name in self.plan.key_columns else "request field"
                problem = f"had it as {logged[name]}" if name in logged else "did not have it"
                raise BadInput(
                    f"{self._candidate.name} needs the {kind} {name!r} ({dtype}), but the requests "
                    f"that version {self.parts[0].version} served {problem}",
                    "Choose a period whose requests had it, or evaluate the change on labeled "
                    "history with tondo backtest.",
                )


def _replace(values: pa.ChunkedArray, mask: Mask, new: pa.ChunkedArray) -> pa.ChunkedArray:
    """Like Arrow's ``replace_with_mask``, but also for lists and maps."""
    if not len(new):
        return values
    indexes = np.arange(len(values))
    indexes[mask] = len(values) + np.arange(len(new))
    return pa.chunked_array([*values.chunks, *new.cast(values.type).chunks]).take(indexes)
