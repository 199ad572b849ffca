"""Matches an imported model's class labels to the model family's classes by name."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput, TondoError
from tondo.features.findings import Finding
from tondo.features.language.expressions import Col, Expr
from tondo.features.values.dtypes import from_arrow
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import compute_column
from tondo.training.package.file_columns import join_names

TRUE_WORDS, _FALSE_WORDS = ("1", "true", "t", "yes", "y"), ("0", "-1", "false", "f", "no", "n")


@dataclass(frozen=True, slots=True, eq=False)
class ClassOptions:
    """Options that control how an imported model's classes map to the model family's classes.

    ``label`` is the family's label. ``positive`` and ``classes`` come from ``--positive-class`` and
    ``--classes``. ``signed`` holds the class indexes from the MLflow output signature, which are
    used if the model's classes are only numbered.
    """

    label: Expr | None = None
    positive: str = ""
    classes: tuple[str, ...] = ()
    signed: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class ClassMatch:
    """Maps each of the family's outputs to a class index in the model.

    ``is_assumed`` means that the names were ambiguous, so labeled rows must confirm the match.
    """

    indexes: tuple[int, ...]
    is_assumed: bool = False
    is_chosen: bool = False
    """Whether the user chose the match with a command-line option."""


def match_classes(
    classes: Sequence[object], answer: Answer, options: ClassOptions
) -> ClassMatch | None:
    """Maps an imported model's classes to the classes that the model family predicts.

    ``classes`` is in score order, or empty if the model does not name them. Returns None if the
    family is not a classifier. Raises BadInput if the names are ambiguous.
    """
    for option, value, kind in (
        ("--positive-class", options.positive, "probability"),
        ("--classes", options.classes, "classes"),
    ):
        if value and answer.kind != kind:
            raise BadInput(
                f"{option} requires answer={kind!r}, but this model family uses {answer.kind!r}",
                f"Remove {option}.",
            )
    if answer.kind == "probability":
        return _match_positive(classes or (0, 1), options)
    if answer.kind == "classes":
        return _match_multiclass(classes or range(len(answer.names)), answer.names, options)
    return None


def confirm_match(
    match: ClassMatch | None, answer: Answer, scores: Floats, labels: Floats
) -> Finding | None:
    """Checks a class match against the scores of labeled rows, and returns a warning or None.

    Raises BadInput if the rows contradict a match that was only assumed.
    """
    if match is None or match.is_chosen:
        return None
    if answer.kind == "probability":
        return _confirm_positive(match, scores, labels)
    if not match.is_assumed:
        return None
    present_classes = [index for index in range(len(answer.names)) if (labels == index).any()]
    means = np.array(
        [scores[labels == index][:, present_classes].mean(axis=0) for index in present_classes]
    )
    diagonal = np.diag(means) if present_classes else np.zeros(0)
    if (
        means + means.T > diagonal[:, None] + diagonal
    ).any():  # swapping two classes would fit better
        raise BadInput(
            "the model's classes are unnamed, and its scores are inconsistent with the order "
            f"{join_names(answer.names)}",
            _classes_hint(answer.names),
        )
    return Finding(
        "assumed-outputs",
        f"the model's numeric classes were mapped to {join_names(answer.names)}, which is "
        "consistent with the labels",
        "To change the mapping, reimport the model with --classes",
    )


def is_reversed(scores: Floats, labels: Floats) -> bool:
    """Returns whether positive rows score lower than negative rows on average."""
    positive_scores, negative_scores = scores[labels == 1], scores[labels == 0]
    return bool(
        positive_scores.size
        and negative_scores.size
        and positive_scores.mean() < negative_scores.mean()
    )


def _confirm_positive(match: ClassMatch, scores: Floats, labels: Floats) -> Finding | None:
    if not is_reversed(scores, labels):
        return None
    message = "the model's scores are lower for positive rows than for negative rows"
    if match.is_assumed:
        raise BadInput(
            f"{message}, so class 1 may be the negative class",
            "Specify the positive class with --positive-class 0 or --positive-class 1.",
        )
    return Finding(
        "assumed-outputs", message, "If its classes are swapped, import it with --positive-class"
    )


def _match_positive(classes: Sequence[object], options: ClassOptions) -> ClassMatch:
    names, keys = [str(each) for each in classes], [normalize_class_name(each) for each in classes]
    if len(classes) < 2:
        raise BadInput(f"the model has only one class: {names[0]}", "Train it on both classes.")
    if options.positive:
        index = _find_class_index(options.positive, names)
        if index is None:
            raise BadInput(
                f"the model has no class {options.positive!r}",
                f"Set --positive-class to one of {join_names(names)}.",
            )
        return ClassMatch((index,), is_chosen=True)
    label_matches = positive_class_indexes(options.label, classes)
    if sorted(keys) == ["0", "1"]:
        if options.signed:
            return ClassMatch(options.signed)
        # With a label like col("paid") == 0, it may have been fitted on the label or on the column.
        return ClassMatch((keys.index("1"),), is_assumed=label_matches == [keys.index("0")])
    if len(label_matches) == 1:
        return ClassMatch((label_matches[0],))
    true_indexes, false_indexes = (
        [i for i, key in enumerate(keys) if key in words] for words in (TRUE_WORDS, _FALSE_WORDS)
    )
    if len(classes) == 2 and len(true_indexes) == len(false_indexes) == 1:
        return ClassMatch((true_indexes[0],))
    raise BadInput(
        "cannot infer the positive class from the family's label: the model's classes are "
        f"{join_names(names)}",
        f"Specify the positive class, e.g. --positive-class {shlex.quote(names[0])}",
    )


def positive_class_indexes(label: Expr | None, classes: Sequence[object]) -> list[int]:
    """Returns the indexes of classes that satisfy a label like ``col("status") == "fraud"``."""
    if label is None or isinstance(label, Col) or len(set(label.names())) != 1:
        return []
    name, class_names = label.names()[0], pa.array([str(each) for each in classes])
    # The column may hold numbers where the model has codes as text, or the other way around.
    for dtype in (pa.string(), pa.float64(), pa.int64(), pa.bool_()):
        with suppress(TondoError, pa.ArrowException):
            values = class_names.cast(dtype)
            results = compute_column(label, {name: from_arrow(dtype)}, pa.table({name: values}))
            return [index for index, result in enumerate(results.to_pylist()) if result == 1]
    return []


def _match_multiclass(
    classes: Sequence[object], family_classes: Sequence[str], options: ClassOptions
) -> ClassMatch:
    names = [str(each) for each in classes]
    if len(names) != len(family_classes):
        raise BadInput(
            f"the model has {len(names)} classes ({join_names(names)}), but the family's "
            f"training data has {len(family_classes)} classes ({join_names(family_classes)})",
            "Change the label, where= or the split in model.py so that both have the same classes.",
        )
    if options.classes:
        if sorted(options.classes) != sorted(family_classes):
            raise BadInput(
                "--classes must list each of the family's classes once: "
                f"{join_names(family_classes)}",
                _classes_hint(family_classes),
            )
        return ClassMatch(tuple(map(options.classes.index, family_classes)), is_chosen=True)
    indexes = [
        index for name in family_classes if (index := _find_class_index(name, names)) is not None
    ]
    if len(set(indexes)) == len(family_classes):
        return ClassMatch(tuple(indexes))
    if [normalize_class_name(name) for name in names] == [str(code) for code in range(len(names))]:
        return ClassMatch(options.signed or tuple(range(len(names))), is_assumed=not options.signed)
    raise BadInput(
        f"the model's classes are {join_names(names)}, but the family's training data contains "
        f"{join_names(family_classes)}",
        _classes_hint(family_classes),
    )


def _classes_hint(family_classes: Sequence[str]) -> str:
    # An example would be copied, and any order but the right one swaps classes.
    return (
        f"Pass --classes with the family's classes ({join_names(family_classes)}), separated by "
        "commas, in the same order as the model's corresponding classes."
    )


def _find_class_index(name: str, names: Sequence[str]) -> int | None:
    """Returns the index of a name, falling back to a unique equivalent such as 1.0 for 1."""
    if name in names:
        return names.index(name)
    matches = [
        index
        for index, other in enumerate(names)
        if normalize_class_name(other) == normalize_class_name(name)
    ]
    return matches[0] if len(matches) == 1 else None


def normalize_class_name(name: object) -> str:
    """Normalizes a class name: True, "true", 1 and 1.0 all become "1"."""
    text = str(name).strip().lower()
    with suppress(ValueError):
        if float(text).is_integer():
            return str(int(text) if text.isdecimal() else int(float(text)))
    return {"true": "1", "false": "0"}.get(text, text)
