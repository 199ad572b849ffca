"""Evaluates baselines and the champion on the candidate's test rows."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

import pyarrow as pa

from tondo.features.errors import BadInput, TondoError, Unavailable
from tondo.features.fingerprint import covers
from tondo.features.naming import did_you_mean
from tondo.features.plan import ServicePlan
from tondo.training import steps
from tondo.training.dataset import Dataset, TrainingFrame, label_values
from tondo.training.evaluation import Evaluation, outcomes
from tondo.training.metrics import measure
from tondo.training.package import Package
from tondo.training.package.answer import Answer
from tondo.training.progress import Progress
from tondo.training.retrieval import items_of, judged
from tondo.training.spine import LABEL
from tondo.training.steps import RunContext

Join = Callable[[ServicePlan, pa.Table], pa.Table]
"""Adds a plan's features to rows with their time, keys and request fields; keeps their order."""


def frame_of(
    service: str, frames: Mapping[str, TrainingFrame], plans: Mapping[str, ServicePlan]
) -> TrainingFrame:
    """The training frame of a service, or another frame that has all of its columns.

    Raises BadInput if there is none.
    """
    if service in frames:
        return frames[service]
    if service not in plans:
        raise BadInput(
            f"the run has no training frame for service {service!r}",
            did_you_mean(service, [*frames, *plans], "services"),
        )
    for frame in frames.values():
        if covers(frame.plan, plans[service]):
            return replace(frame, plan=plans[service])
    raise BadInput(
        f"no training frame has all columns of service {service!r}",
        "Join a training set for this service as well.",
    )


def evaluate_baseline(context: RunContext, service: str, frame: TrainingFrame) -> Evaluation:
    """Trains the same model on another service and evaluates it, without registering it."""
    context.report(Progress(f"baseline {service}"))
    model = replace(context.model, service=service, columns=None, segments=(), without=())
    folder = context.folder / "baselines" / service
    folder.mkdir(parents=True, exist_ok=True)
    run_id = f"{context.run_id}-{service}"
    baseline = replace(context, model=model, frame=frame, folder=folder, run_id=run_id)
    dataset = steps.prepare(baseline)
    package = steps.assemble(baseline, dataset, steps.train(baseline, dataset))
    return steps.evaluate(baseline, dataset, package)


@dataclass(frozen=True, slots=True)
class Comparison:
    """The champion's metrics on the candidate's test rows; ``problem`` says why it has none.

    Without a champion, both are empty.
    """

    champion: Mapping[str, float | None] | None = None
    problem: str = ""


def measure_champion(
    candidate: Package, dataset: Dataset, champion: Package | None, join: Join | None
) -> Comparison:
    """Measures the champion on the candidate's test rows, with the features that it learned.

    ``join`` is needed if the candidate's features have another meaning. Raises Unavailable
    after a timeout or an outage, which must not become the gates' decision.
    """
    if champion is None:
        return Comparison()
    ours, theirs = candidate.manifest.answer, champion.manifest.answer
    # Classes may differ, other parts may not.
    if ours != theirs and not ours.kind == theirs.kind == "classes":
        return Comparison(problem=f"it answers {_described(theirs)}, not {_described(ours)}")
    test = dataset.test
    try:
        rows = _their_features(test.table, dataset.plan, champion.plan, join)
        items = items_of(dataset)
        if items is not None:
            items = _their_features(items, dataset.plan, champion.plan, join)
        score = judged(champion, items).predict(champion.prepare_table(rows))
    except Unavailable as error:
        raise type(error)(
            f"the champion could not be measured: {error.what}", error.hint
        ) from error
    except TondoError as error:
        return Comparison(problem=error.what)
    if theirs != ours:  # the classes of other training rows
        test = replace(test, label=label_values(theirs, test.table.column(LABEL)))
    return Comparison(measure(outcomes(test, score), theirs))


def _described(answer: Answer) -> str:
    return " ".join([answer.kind, ", ".join(answer.names)]).strip()


def _their_features(
    rows: pa.Table, ours: ServicePlan, theirs: ServicePlan, join: Join | None
) -> pa.Table:
    """Rows of our plan with the outputs of their plan, in the same order."""
    if covers(ours, theirs):
        return rows
    if join is None:
        raise BadInput(f"the features of service {theirs.name!r} have changed since it was trained")
    outputs = {output.column for output in ours.outputs}
    spine = rows.select([name for name in rows.column_names if name not in outputs])
    return join(replace(theirs, lag=ours.lag), spine)
