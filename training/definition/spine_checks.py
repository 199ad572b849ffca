"""Checks that a spine with delayed labels fits the model's features and split. Reads no data."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

from tondo.features.definitions.periods import Period, format_period
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.durations import duration
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.training.canvas import CanvasModel
from tondo.training.definition.label_leaks import label_leaks
from tondo.training.spine_definition import Spine
from tondo.training.splits import RollingSplit, TimeSplit


def row_source(spine: Spine, sources: Iterable[Source]) -> Source | None:
    """Returns the source of a spine's table, preferring one with the spine's time column."""
    if isinstance(spine.table, Source):
        return spine.table
    candidates = [each for each in (*spine.sources(), *sources) if each.table == spine.table]
    return min(candidates, key=lambda each: each.event_time != spine.time, default=None)


def check_spine_inputs(
    model: CanvasModel, plans: Sequence[ServicePlan], source: Source | None
) -> None:
    """Raises DefinitionError if the model reads a column that its rows lack or get only later."""
    spine = model.spine
    if model.answer_kind == "retrieval" and spine.window_labels():
        raise DefinitionError(
            f"{model.family}: a retrieval model cannot use a Label, because it reads the features "
            "of the item in each row",
            "Use the events as rows and their item column as label=, or rank pairs of users and "
            'items with answer="ranking".',
        )
    if spine.every is not None:
        _check_regular_rows(model, plans, source)
    if spine.label_known_at in ("", spine.time):
        return
    for plan in _model_plans(model, plans):
        if spine.label_known_at in plan.request_columns:
            raise DefinitionError(
                f"{model.family}: service {plan.name!r} reads the request field "
                f"{spine.label_known_at!r}, which is not known until the label is",
                "Remove the features that read this field from the service.",
            )


def _model_plans(model: CanvasModel, plans: Sequence[ServicePlan]) -> list[ServicePlan]:
    """Returns the model's plan, if given. A later plan with its name is the champion's."""
    return [plan for plan in plans if plan.name == model.service][:1]


def _check_regular_rows(
    model: CanvasModel, plans: Sequence[ServicePlan], source: Source | None
) -> None:
    spine, keys = model.spine, model.spine.entity_columns
    if source and source.event_time != spine.time and spine.time in (source.schema or ()):
        raise DefinitionError(
            f"{model.family}: with every=, entities become active by their source's event time, "
            f"not by {spine.time!r}",
            f"Remove time=, or pass a source with event_time={spine.time!r}.",
        )
    labels, nearest = spine.window_labels().values(), model.candidates and model.candidates.nearest
    columns_by_reader = {
        **{f"service {p.name!r}": (*p.key_columns, *p.request_columns) for p in plans},
        "segments=": model.segment_columns,
        "naive=": model.naive_columns,
        "the split": model.split.columns,
        "group=": (spine.group,),
        "the label": tuple(name for label in labels for name in label.row_columns),
    }
    for reader, names in columns_by_reader.items():
        for name in sorted({*names} - {*keys, spine.time, "", nearest.score if nearest else ""}):
            raise DefinitionError(
                f"{model.family}: {reader} needs the column {name!r}, but rows at regular times "
                f"have only {', '.join((*keys, spine.time))}",
                f"Use a feature such as last({name!r}) instead, or remove every= to train on the "
                "rows of a table with that column, such as past requests.",
            )


def spine_warnings(
    model: CanvasModel,
    plans: Sequence[ServicePlan],
    source: Source | None = None,
    delay: int | None = None,
) -> Iterator[Finding]:
    """Yields the ``label_leaks`` of the model's own service."""
    for plan in _model_plans(model, plans):
        yield from label_leaks(model.spine, source, plan, delay)


def split_warnings(model: CanvasModel) -> Iterator[Finding]:
    """Yields warnings about a split that a training run is likely to reject."""
    spine, split = model.spine, model.split
    if split.columns:
        if any({*split.columns} - {*label.keys} for label in spine.window_labels().values()):
            yield Finding(
                "split-rows",
                "the random split can separate rows of one entity, and training fails if "
                "their label windows overlap",
                random_split_hint(spine),
            )
    elif isinstance(split, RollingSplit):
        for name in ("train", "validate") if spine.every is not None else ():
            if getattr(split, name) < Period.of(spine.every).longest:
                yield Finding(
                    "split-rows",
                    f"the {name} period of {duration(getattr(split, name))} is shorter than "
                    f"every={format_period(spine.every)}, so it may have no rows.",
                )
    elif isinstance(split, TimeSplit) and spine.delay:
        for (name, (start, _)), (_, (next_start, _)) in pairwise(split.bounds().items()):
            if start + spine.delay > next_start:
                yield Finding(
                    "split-rows",
                    f"a label takes {duration(spine.delay)}, so no row of the {name} period "
                    "has one before the next period starts",
                    "Move the periods apart, or use a RollingSplit, which inserts the gaps.",
                )


def random_split_hint(spine: Spine) -> str:
    """Suggests splits that keep overlapping label windows together."""
    labels = spine.window_labels().values()
    keys = tuple(key for key in spine.entity_columns if all(key in each.keys for each in labels))
    if not keys:
        return "Use a RollingSplit."
    return f"Use a RollingSplit, or RandomSplit(by={keys[0] if len(keys) == 1 else keys!r})."
