"""Matches a model's named outputs to the model family's targets, classes or quantiles.

Output names come from the ONNX graph, the MLflow signature, or the columns returned by a custom
model.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.language.expressions import Col, Expr
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.class_matching import (
    TRUE_WORDS,
    is_reversed,
    normalize_class_name,
    positive_class_indexes,
)
from tondo.training.package.file_columns import join_names
from tondo.training.package.own_code.main import find_column

_PROBABILITY_WORD_PATTERN = re.compile(r"p|pr|probs?|probas?|\w*probabilit(y|ies)")
_GENERIC_WORD_PATTERN = re.compile(
    r"class|is|output|out|pred|predicted|predictions?|scores?|values?|variable|(gp)?mean|y?hat"
)
"""Matches generic words in output names, which do not identify the target."""
_AUXILIARY_OUTPUT_PATTERN = re.compile(
    r"logits?|raw|margin|embeddings?|hidden|features|label|(gpcov)?std|variance"
)
"""Matches auxiliary outputs, such as logits and variances."""
_POSITIVE_WORDS = (*TRUE_WORDS, "positive", "pos")
_QUANTILE_LEVEL_PATTERN = re.compile(
    r"(?<![a-z0-9.])(?:(?:q|p|pct|perc|percentile|quant|quantile|alpha|tau)[-_ =]?(\d*\.?\d+)"
    r"|(0?\.\d+)|(\d*\.?\d+)(?:%|th|pct)|^(\d+)$)"
    r"(?![a-z\d.])"
)
_DECIMAL_POINT = re.compile(r"((?<![\d.])(?<!output_)0|\b[qp]\d\d?(?=[_p]5$))[_p](?=\d)")
"""Matches an escaped decimal point in an output name, as in q0_25, q0p25 or p97_5."""
_LEVEL_PARSERS: tuple[Callable[[str], float], ...] = (
    lambda digits: int(digits) / 100,  # p5, p50, p95
    lambda digits: float(f"0.{digits}"),  # q025, q5, q975
    lambda digits: float(f"{digits[0]}.{digits[1:]}"),  # q01, q05, q09
)
"""Parsers for quantile levels written without a decimal point."""
_ANY_CLASS = "tondo: any other class"


@dataclass(frozen=True, slots=True, eq=False)
class OutputOptions:
    """Options for selecting which model outputs to serve.

    Contains the model family's ``labels`` (see ``Spine.labels``) and the names passed to
    ``--model-output``.
    """

    labels: Mapping[str, Expr] = field(default_factory=dict)
    chosen: tuple[str, ...] = ()


def are_numbered(names: Sequence[str]) -> bool:
    """Returns whether the names are pandas' default column names: 0, 1, 2 and so on."""
    return list(names) == [str(index) for index in range(len(names))]


def resolve_selected_outputs(names: Sequence[str], options: OutputOptions) -> tuple[int, ...]:
    """Resolves ``--model-output`` names to output indexes. Raises BadInput for invalid names."""
    selected_names = options.chosen
    if not set(selected_names) <= set(names) or len(set(selected_names)) < len(selected_names):
        raise BadInput(
            f"--model-output specifies {join_names(selected_names)}, but the model's outputs are "
            f"{join_names(names)}",
            "List only the model's outputs, without duplicates.",
        )
    return tuple(map(names.index, selected_names))


def check_selected_quantiles(answer: Answer, options: OutputOptions) -> None:
    """Raises BadInput if ``--model-output`` selects quantiles that differ from the family's."""
    # Exporters give outputs bare numbers as names, and the option is the way to accept those.
    is_numbered = any(name.isdecimal() for name in options.chosen)
    if answer.kind == "quantiles" and not is_numbered:
        _match_levels(options.chosen, answer)


def match_outputs(names: Sequence[str], answer: Answer, options: OutputOptions) -> tuple[int, ...]:
    """Returns the model's output index for each of the family's outputs, or () if ambiguous.

    Each output is a scalar. Raises BadInput if the quantile levels differ from the family's.
    """
    if options.chosen:
        if len(options.chosen) != (len(answer.names) or 1):
            raise unmatched_outputs_error(names, answer)
        check_selected_quantiles(answer, options)
        return resolve_selected_outputs(names, options)
    if answer.kind == "quantiles" and (indexes := _match_levels(names, answer)):
        return indexes
    if answer.is_single:
        return find_main_output(names, answer, options)
    aliases = {
        target: label.name for target, label in options.labels.items() if isinstance(label, Col)
    }
    for targets in (answer.names, [aliases.get(target, target) for target in answer.names]):
        matches = [find_column(target, names) for target in targets]
        if len(set(matches) - {None}) == len(targets):
            return tuple(index for index in matches if index is not None)
    return ()


def find_main_output(
    names: Sequence[str], answer: Answer, options: OutputOptions
) -> tuple[int, ...]:
    """Returns the index of the output that holds the prediction, or () if ambiguous."""
    if len(names) == 1:
        return (0,)
    subjects = [_strip_generic_words(name) for name in names]
    indexes = [
        i for i, subject in enumerate(subjects) if not _AUXILIARY_OUTPUT_PATTERN.fullmatch(subject)
    ]
    candidates = [match_label_outputs(names, answer, options), indexes]
    if answer.kind == "probability" and len(names) == 2:
        candidates.append([i for i in indexes if _is_positive_name(names[i], options)])
    if answer.kind in ("probability", "classes"):
        indexes = [i for i in indexes if _is_probability_name(names[i])] or indexes
    candidates.append([i for i in indexes if not subjects[i]])
    return next((tuple(matches) for matches in candidates if len(matches) == 1), ())


def unmatched_outputs_error(names: Sequence[str], answer: Answer) -> BadInput:
    """Builds the error that tells the user to select outputs with ``--model-output``."""
    if answer.is_single:
        return BadInput(
            "cannot infer which output to serve from the family's label: the model's outputs are "
            f"{join_names(names)}",
            f"Select one with --model-output, e.g. --model-output {shlex.quote(names[0])}",
        )
    return BadInput(
        f"the model's outputs are {join_names(names)}, but the family expects "
        f"{join_names(answer.names)}",
        f"Pass --model-output with the outputs for {join_names(answer.names)}, in this order and "
        "separated by commas.",
    )


def check_positive_output(
    name: str, options: OutputOptions, scores: Floats, labels: Floats, hint: str
) -> None:
    """Raises BadInput if both an output's name and its scores indicate the wrong class.

    The name alone proves nothing: ``p_chargeback`` may well be the probability of fraud.
    """
    subject = _strip_generic_words(name)
    is_other_class = bool(subject) and not match_label_outputs([name], Answer(), options)
    if is_other_class and _is_probability_name(name) and is_reversed(scores, labels):
        raise BadInput(
            f"model output {name} is lower for positive rows than for negative rows, so it "
            "appears to be the probability of another class",
            hint,
        )


def describe_served_outputs(names: Sequence[str], answer: Answer) -> list[Finding]:
    """Returns a note on which outputs are served, and on targets matched by position."""
    if len(names) > 1:
        pairs = zip(names, answer.names, strict=True)
        descriptions = (name if name == target else f"{name} as {target}" for name, target in pairs)
        return [Finding("served-outputs", f"serving model outputs {join_names(descriptions)}")]
    remarks = [Finding("served-outputs", f"serving model output {name}") for name in names]
    if answer.kind == "values" and not answer.is_single:
        remarks.append(
            Finding(
                "assumed-outputs",
                "the model's outputs are matched to the targets by position, as "
                f"{join_names(answer.names)}",
                "If the model was trained with a different target order, reorder the label in "
                "model.py and reimport the model",
            )
        )
    return remarks


def levels_warning(names: Sequence[str], answer: Answer) -> Finding | None:
    """Returns a warning if quantile levels cannot be inferred from the output names, else None."""
    if answer.kind != "quantiles":
        return None
    with suppress(BadInput):
        if names and _match_levels(names, answer):
            return None
    return Finding(
        "assumed-outputs",
        "the model does not record its quantile levels, so they are assumed to be "
        f"{join_names(answer.names)}",
        "If it was fitted for other levels, set quantiles= in model.py",
    )


def unnamed_outputs_warning(names: Sequence[str], answer: Answer) -> Finding | None:
    """Returns a warning that result columns are matched by position, or None if they are named."""
    if len(answer.names) < 2 or not are_numbered(names) or are_numbered(answer.names):
        return None
    return Finding(
        "assumed-outputs",
        f"predict returns unnamed columns, which are interpreted as {join_names(answer.names)}, "
        "in this order",
        "To match them by name, return a data frame with these columns",
    )


def match_label_outputs(names: Sequence[str], answer: Answer, options: OutputOptions) -> list[int]:
    """Returns the indexes of outputs named after the label or its positive class."""
    if len(options.labels) != 1:
        return []
    ((target, label),), subjects = (
        options.labels.items(),
        [_strip_generic_words(name) for name in names],
    )
    if answer.kind == "probability" and not positive_class_indexes(label, [_ANY_CLASS]):
        for spellings in (names, subjects):
            # With a label like col("paid") == 0, classes 0 and 1 may be those of the label itself.
            is_binary = {*map(normalize_class_name, spellings)} <= {"0", "1"}
            if not is_binary and (positive_indexes := positive_class_indexes(label, spellings)):
                return positive_indexes
    targets = [name for name in (target, label.name if isinstance(label, Col) else "") if name]
    exact_matches = [index for index, name in enumerate(names) if name in targets]
    target_subjects = {*map(_strip_generic_words, targets)} - {""}
    return exact_matches or [
        index for index, subject in enumerate(subjects) if subject in target_subjects
    ]


def _is_positive_name(name: str, options: OutputOptions) -> bool:
    """Returns whether an output name, such as ``p_true``, denotes the positive class.

    Numbered names such as ``output_1`` and classes that the label excludes do not count.
    """
    subject, label = _strip_generic_words(name), options.labels.get("")
    is_excluded = positive_class_indexes(label, [_ANY_CLASS, subject]) == [0]
    return (
        normalize_class_name(subject) in _POSITIVE_WORDS
        and not is_excluded
        and "output" not in _split_words(name)
    )


def _split_words(name: str) -> list[str]:
    return re.findall(r"(?:[^\W_]|\.(?=\d))+", name.lower())


def _is_probability_name(name: str) -> bool:
    return any(_PROBABILITY_WORD_PATTERN.fullmatch(word) for word in _split_words(name))


def _strip_generic_words(name: str) -> str:
    """Strips generic words from a name: ``p_fraud`` becomes ``fraud``, ``output`` becomes ""."""
    words = (
        w
        for w in _split_words(name)
        if not (_PROBABILITY_WORD_PATTERN.fullmatch(w) or _GENERIC_WORD_PATTERN.fullmatch(w))
    )
    return "_".join(words)


def _match_levels(names: Sequence[str], answer: Answer) -> tuple[int, ...]:
    """Returns the output index of each family quantile. Raises BadInput if the levels differ."""
    level_strings = _extract_levels(names)
    start = int(level_strings[0]) if level_strings[0].isdecimal() else 0
    is_sequential = level_strings == [str(start + index) for index in range(len(names))]
    if is_sequential and (len(names) > 1 or names[0].isdecimal()):  # q1, q2, q3
        return ()
    if any(level_strings.count(text) > 1 for text in level_strings if text):  # lower_0.8, upper_0.8
        return ()
    family_levels = [round(float(name), 6) for name in answer.names]
    candidates = [[_parse_level(text, parse) for text in level_strings] for parse in _LEVEL_PARSERS]
    for levels in candidates:
        if all(levels.count(level) == 1 for level in family_levels):
            return tuple(map(levels.index, family_levels))
    if all(set(levels) - {None, *family_levels} for levels in candidates):
        raise BadInput(
            f"the model predicts the quantiles {join_names(names)}, but the family expects "
            f"{join_names(answer.names)}",
            "Set quantiles= in model.py to the model's quantile levels.",
        )
    return ()


def _extract_levels(names: Sequence[str]) -> list[str]:
    """Extracts the quantile level from each name as a string, or "" if there is none."""
    level_strings = [_extract_level(name) for name in names]
    # Any numbers are percentiles if they lie around the median, as in price_25 and price_75.
    numbers = ["".join(re.findall(r"\d+", name)[-1:]) for name in names]
    values = sorted(int(number) for number in numbers if number)
    if len(set(values)) > 1 and (values[0] + values[-1] == 100 or 50 in values):
        return [text or number for text, number in zip(level_strings, numbers, strict=True)]
    return level_strings


def _extract_level(name: str) -> str:
    name = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name).lower()  # priceP90
    name = re.sub(_DECIMAL_POINT, r"\1.", name)
    match = _QUANTILE_LEVEL_PATTERN.search(name)
    return match[match.lastindex or 0] if match else "0.5" if "median" in _split_words(name) else ""


def _parse_level(text: str, parse: Callable[[str], float]) -> float | None:
    if not text:
        return None
    level = parse(text) if text.isdecimal() else float(text)
    return round(level / 100 if level >= 1 and not text.isdecimal() else level, 6)
