"""The inputs of a comparison: its settings, and batches of predictions from both sides."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import ServicePlan
from tondo.training.definition.segment_definitions import Segments
from tondo.training.errors import Incomparable
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.contributions import Contributions

Mask = npt.NDArray[np.bool_]
Explainer = Callable[[pa.Table], tuple[Sequence[str], Contributions]]
"""Returns the names of a model's inputs and their contributions, given rows of features."""
RANKED_KINDS = ("ranking", "retrieval")


@dataclass(frozen=True, slots=True)
class ComparisonSettings:
    """The options of a comparison.

    Attributes:
        entity_columns: The fields that are entity keys.
        segments: Keys, request fields or features (``view:feature``) to report on.
        model_segments: The model's segments. Those that requests lack are skipped with a note.
        time_column: The name by which the model's segments read the time of a request.
        metric: The model's primary metric, or "" for the default of its output type.
        targets: The order of the outcomes of several targets, if it is not the candidate's.
        threshold: The score from which a decision is "yes"; 0.5 for probabilities by default.
        top: The number of items that make up a ranking's decision; 3 by default.
        tolerance: The largest difference that does not count as a changed prediction.
    """

    entity_columns: Sequence[str] = ()
    segments: Sequence[str] = ()
    model_segments: Segments = ()
    time_column: str = ""
    metric: str = ""
    targets: Sequence[str] = ()
    threshold: float | None = None
    top: int | None = None
    tolerance: float = 0.0

    def check(self, before: Answer, after: Answer) -> None:
        """Raises Incomparable unless the two output types can be compared with these settings."""
        hint = "Choose a candidate with the same outputs as the served version."
        if before.kinds or after.kinds:
            if before != after:
                raise Incomparable(
                    f"cannot compare {before.describe()} with {after.describe()}", hint
                )
            before = after = after.output(0)
        if before.kind != after.kind:
            raise Incomparable(
                f"cannot compare {before.kind!r} with {after.kind!r} predictions", hint
            )
        if before.width != after.width:
            raise Incomparable(
                f"the embeddings have {before.width} and {after.width} dimensions", hint
            )
        if before.names and not set(before.names) & set(after.names):
            raise Incomparable(
                "the candidate has no output in common with the served version", hint
            )
        if not 0 <= self.tolerance < math.inf:
            raise Incomparable(f"invalid tolerance {self.tolerance}", "Use a number such as 0.001.")
        if self.top is not None and after.kind not in RANKED_KINDS:
            raise Incomparable("--top applies only to rankings", "Remove the option.")
        if self.top is not None and self.top < 1:
            raise Incomparable("--top must be at least 1", "For example, use --top 10.")
        if self.threshold is None:
            return
        if after.kind in (*RANKED_KINDS, "classes") or not (before.is_single and after.is_single):
            raise Incomparable(
                "--threshold applies only to a single probability or value", "Remove the option."
            )
        if not math.isfinite(self.threshold):
            raise Incomparable(f"invalid threshold {self.threshold}", "Use a finite number.")
        if after.kind == "probability" and not 0 < self.threshold <= 1:
            raise Incomparable(
                f"the threshold {self.threshold:g} must be above 0 and at most 1",
                "For 30%, use --threshold 0.3.",
            )


@dataclass(frozen=True, slots=True, eq=False)
class Answers:
    """One side's predictions for a batch, and the features (``view:feature``) that it read.

    ``scores`` has the shape ``answer.shape(rows)``. A row with a NaN or an infinity has no
    prediction. ``explain`` is called only by ``Comparison.result``, for the largest changes.
    ``plan`` is needed for segments that are expressions.
    """

    answer: Answer
    scores: Floats
    features: pa.Table
    explain: Explainer | None = None
    plan: ServicePlan | None = None

    @property
    def matrix(self) -> Floats:
        """The scores with the shape (rows, outputs)."""
        return np.asarray(self.scores, np.float64).reshape(len(self.scores), -1)


@dataclass(frozen=True, slots=True, eq=False)
class ComparedBatch:
    """Logged rows with both sides' predictions. Batches may come from different served versions.

    The rows of a ranking request must be consecutive and ordered by ``row``, but may span batches.

    Attributes:
        log: The prediction log's columns ``request_id``, ``row`` and ``at``.
        fields: The entity keys and request fields.
        outcomes: The labels as training encodes them, null where unknown.
        trained_on: The rows that the candidate was trained on, whose outcomes are excluded.
    """

    log: pa.Table
    fields: pa.Table
    before: Answers
    after: Answers
    outcomes: pa.ChunkedArray | None = None
    trained_on: Mask | None = None

    def __len__(self) -> int:
        return int(self.log.num_rows)

    def slice(self, start: int, end: int) -> ComparedBatch:
        """Returns a view of the rows [start, end)."""
        rows = slice(start, end)
        before, after = (
            replace(side, scores=side.scores[rows], features=side.features[rows])
            for side in (self.before, self.after)
        )
        return ComparedBatch(
            self.log[rows],
            self.fields[rows],
            before,
            after,
            None if self.outcomes is None else self.outcomes[rows],
            None if self.trained_on is None else self.trained_on[rows],
        )

    def output(self, index: int, targets: Sequence[str]) -> ComparedBatch:
        """Returns one target of both sides. ``targets`` is the order of the outcomes, if known."""
        before, after = (
            replace(side, answer=side.answer.output(index), scores=side.matrix[:, index])
            for side in (self.before, self.after)
        )
        outcomes, names = self.outcomes, self.after.answer.names
        if outcomes is not None and pa.types.is_nested(outcomes.type):
            outcomes = pc.list_element(outcomes, (targets or names).index(names[index]))
        return replace(self, before=before, after=after, outcomes=outcomes)

    def concat(self, other: ComparedBatch) -> ComparedBatch:
        """Appends the rows of a batch from the same served version."""
        before, after = (
            replace(
                first,
                scores=np.concatenate([first.scores, second.scores]),
                features=pa.concat_tables([first.features, second.features]),
            )
            for first, second in ((self.before, other.before), (self.after, other.after))
        )
        batches, outcomes = (self, other), None
        if self.outcomes is not None or other.outcomes is not None:
            tables = [
                pa.table({"label": pa.nulls(len(b)) if b.outcomes is None else b.outcomes})
                for b in batches
            ]
            outcomes = pa.concat_tables(tables, promote_options="default").column(0)
        masks = [np.zeros(len(b), bool) if b.trained_on is None else b.trained_on for b in batches]
        return ComparedBatch(
            pa.concat_tables([self.log, other.log]),
            pa.concat_tables([self.fields, other.fields]),
            before,
            after,
            outcomes,
            np.concatenate(masks),
        )

    def columns(self) -> dict[str, pa.ChunkedArray]:
        """Returns all fields and features. A feature of both sides has its served values."""
        columns: dict[str, pa.ChunkedArray] = {}
        for table in (self.fields, self.before.features, self.after.features):
            for name in table.column_names:
                columns.setdefault(name, table.column(name))
        return columns
