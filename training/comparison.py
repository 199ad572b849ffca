"""Evaluates baselines and the champion on the candidate's test rows."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from tondo.features.definitions.fingerprint import covers
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput, TondoError, Unavailable
from tondo.features.values.naming import did_you_mean
from tondo.features.values.number_text import score_text
from tondo.training import steps
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset, Split, TrainingFrame, label_values
from tondo.training.evaluation import Evaluation, outcomes
from tondo.training.learned_rows import LearnedRows
from tondo.training.metrics import RISING, Outcomes, measure
from tondo.training.package import Package
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Ints
from tondo.training.package.own_code.process import CodeFailed
from tondo.training.paired import Predictions, chance_margin, groups_of
from tondo.training.progress import Progress
from tondo.training.promotion import Margin, Numbers, no_margin
from tondo.training.retrieval import items_of, judged
from tondo.training.spine import LABEL
from tondo.training.steps import RunContext
from tondo.training.target_remarks import CHAMPION_TOLERANCE, weak_target_remarks

Join = Callable[[ServicePlan, pa.Table], pa.Table]
"""Adds a plan's features to rows with their time, keys and request fields; keeps their order."""
FEWEST_ROWS = 30
"""If fewer test rows are new to the champion, they cannot tell which version is better."""
_AUC_NOISE = 0.1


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


@dataclass(frozen=True, slots=True, eq=False)
class Comparison:
    """The metrics of the champion on the test rows that it has not learned from.

    ``problem`` says why it has none. If it has learned from some test rows, ``candidate`` has the
    candidate's metrics on the others, and ``note`` says which these are. If it may have learned
    from all, ``flattered`` has its metrics nevertheless: they cannot show that it is better, but a
    candidate that reaches them is good enough. ``margin`` is the difference in a metric that may be
    chance. Without a champion, all are empty.
    """

    champion: Numbers | None = None
    problem: str = ""
    candidate: Numbers | None = None
    note: str = ""
    flattered: Numbers | None = None
    margin: Margin = no_margin
    remarks: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, eq=False)
class Champion:
    """The version to beat. Without ``learned``, the caller vouches that the test rows are new."""

    package: Package
    learned: LearnedRows | None = None
    join: Join | None = None


def compare_with_champion(
    model: CanvasModel, dataset: Dataset, scores: Floats, champion: Champion
) -> Comparison:
    """Measures the champion on the candidate's test rows, with the features that it learned.

    ``scores`` are the candidate's. Raises Unavailable after a timeout or an outage, which must not
    become the gates' decision.
    """
    ours, theirs = dataset.answer, champion.package.manifest.answer
    # Classes may differ, other parts may not.
    if ours != theirs and not ours.kind == theirs.kind == "classes":
        return Comparison(problem=f"it answers {_described(theirs)}, not {_described(ours)}")
    test, total = dataset.test, len(dataset.test.label)
    unseen, is_certain = unseen_rows(model, test, champion.learned)
    candidate = Predictions(outcomes(test, scores).take(unseen), ours)
    problem = ""
    if len(unseen) < total and (
        len(unseen) < FEWEST_ROWS or candidate.metric(model.metric) is None
    ):
        share = f"{total - len(unseen):,} of the" if len(unseen) else "all"
        verb = "has learned" if is_certain else "may have learned"
        problem = f"it {verb} from {share} {total:,} test rows, or from later ones"
        if is_certain:
            return Comparison(problem=f"{problem}; test on newer rows, or with its split")
    try:
        measured = _champion_outcomes(dataset, champion)
    except Unavailable as error:
        raise type(error)(
            f"the champion could not be measured: {error.what}", error.hint
        ) from error
    except TondoError as error:
        return Comparison(problem=error.what)
    except CodeFailed as error:
        return Comparison(problem=str(error).partition("\n")[0])
    if problem:
        return Comparison(problem=problem, flattered=measure(measured, theirs))
    rival = Predictions(measured.take(unseen), theirs)

    def margin(metric: str) -> float:
        if (level := model.gates.significance) is None:
            return 0.0
        groups = groups_of(model, test.table)[unseen]
        return chance_margin(metric, candidate, rival, groups, level)

    comparison = Comparison(measure(rival.outcomes, theirs), margin=margin)
    if ours.kind == "values":
        rows, champions = candidate.outcomes, rival.outcomes.score
        weak = weak_target_remarks(
            ours.names, rows.label, rows.score, "the champion", champions, CHAMPION_TOLERANCE
        )
        comparison = replace(comparison, remarks=tuple(weak))
    if len(unseen) == total:
        return comparison
    note = f"the {len(unseen):,} of {total:,} test rows that the champion has not learned from"
    return replace(comparison, candidate=measure(candidate.outcomes, ours), note=note)


def decline_remark(primary: str, now: Numbers, recorded: Numbers) -> str:
    """A remark if the champion does so badly that the label may have changed; "" otherwise.

    ``now`` has its metrics on the candidate's test rows, ``recorded`` those on its own.
    """
    for metric in ("auc", primary):
        value, before = now.get(metric), recorded.get(metric)
        if value is not None and _has_collapsed(metric, value, before):
            contrast = (
                "worse than chance" if before is None else f"but {score_text(before)} on its own"
            )
            return (
                f"The champion's {metric} is {score_text(value)} on these test rows, {contrast}. "
                "The label or the data may have changed since it was trained. If the label has, "
                "beating the champion proves little, and callers will get predictions with a new "
                "meaning."
            )
    return ""


def _has_collapsed(metric: str, value: float, before: float | None) -> bool:
    """Whether a score has lost half of its lead over chance, or an error has doubled."""
    if metric == "auc":
        if before is None:
            return value < 0.5 - _AUC_NOISE
        return value < min((before + 0.5) / 2, before - _AUC_NOISE)
    if before is None:
        return False
    return value < before / 2 if metric in RISING else value > 2 * before


def unseen_rows(model: CanvasModel, test: Split, learned: LearnedRows | None) -> tuple[Ints, bool]:
    """The indexes of the rows that are new to the champion, and whether it knows the others."""
    if learned is None:
        return np.arange(len(test.label)), True
    is_learned, is_certain = learned.among(model, test.table)
    if test.group is not None:  # a query is ranked as a whole
        is_learned = np.isin(test.group, test.group[is_learned])
    return np.flatnonzero(~is_learned), is_certain


def _champion_outcomes(dataset: Dataset, champion: Champion) -> Outcomes:
    """The champion's predictions of all test rows. Raises what keeps it from predicting."""
    package, test, answer = champion.package, dataset.test, champion.package.manifest.answer
    rows = _their_features(test.table, dataset.plan, package.plan, champion.join)
    items = items_of(dataset)
    if items is not None:
        items = _their_features(items, dataset.plan, package.plan, champion.join)
    scores = judged(package, items).predict(package.prepare_table(rows))
    answer.check(scores)
    if answer != dataset.answer:  # the classes of other training rows
        test = replace(test, label=label_values(answer, test.table.column(LABEL)))
    return outcomes(test, scores)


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
