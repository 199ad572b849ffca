"""Detects groups of rows that a model could memorize, using only the column values.

A small model is scored twice on the same rows: with the planned split, and with whole groups held
out. If it does much better with the planned split, that split rewards recognizing the groups.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from tondo.app.starter.service.draft.ids import is_category
from tondo.app.starter.service.draft.measures import (
    Ints,
    Mask,
    count_groups,
    group_agreement,
    group_codes,
    take_rows,
    to_floats,
)
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.splitting import has_arbitrary_order, has_one_label_per_group
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.app.starter.service.draft.trial_model import fit_trees
from tondo.training.package.arrays import Floats

_MAX_SEARCH_ROWS, _FIT_SAMPLE_SIZE, _MIN_ROWS = 50_000, 3_000, 100
_MAX_INPUTS, _MAX_CLASSES = 40, 3
_MAX_CANDIDATES, _MAX_KEY_COLUMNS = 3, 5
_MIN_GROUPS, _BLOCK_COUNT, _FOLD_COUNT = 20, 30, 3
_MIN_ROWS_PER_CATEGORY, _MAX_ROWS_PER_SUBJECT = 5, 30
"""The minimum average rows per category, and the maximum average rows per subject."""
_MIN_AGREEMENT, _NEAR_TOTAL_FRACTION, _MAX_GROUP_FRACTION = 0.1, 0.98, 0.2
_HOLDOUT_FRACTION = 0.3
"""The fraction of rows used for validation and testing in a time-based split."""
_MIN_SCORE_GAP, _MIN_ERROR_RATIO, _MIN_Z_SCORE = 0.05, 1.15, 2.5


@dataclass(frozen=True, slots=True)
class MemorizedGroups:
    """Row groups that a model can memorize, which inflates its test score.

    Rows are grouped by ``key``, or by adjacency if ``key`` is empty. Scores are the fraction of
    label variance that a small model explains. ``is_subject`` is true if the groups are individuals
    rather than categories that will recur in production.
    """

    key: tuple[str, ...]
    planned_score: float
    held_out_score: float
    is_subject: bool


def find_memorized_groups(
    table: Table,
    outcome: Outcome,
    inputs: Sequence[str],
    candidates: Sequence[str],
    *,
    by: Sequence[str],
    time: str,
) -> MemorizedGroups | None:
    """Finds the row groups that most inflate the planned split's score.

    Group keys are chosen from ``candidates``. Keys that clearly identify a subject are preferred.
    """
    rows = np.flatnonzero(~np.isnan(to_floats(outcome.column)))
    if not by:
        times = to_floats(table.columns[time])[rows]
        rows = rows[np.argsort(times)[: np.count_nonzero(~np.isnan(times))]]
    if len(rows) < _MIN_ROWS or not inputs:
        return None
    # Consecutive rows keep their groups, and a time split needs those on both sides of its start.
    start = 0 if by else max(0, int((1 - _HOLDOUT_FRACTION) * (len(rows) - _MAX_SEARCH_ROWS)))
    rows = rows[start : start + _MAX_SEARCH_ROWS]
    columns = {name: take_rows(table.columns[name], rows) for name in {*inputs, *candidates, *by}}
    outcome = replace(outcome, column=take_rows(outcome.column, rows))
    targets = outcome.numbers()
    targets = targets[:, np.argsort(-targets.mean(axis=0))[:_MAX_CLASSES]]
    positions = np.arange(len(rows))
    comparison = _SplitComparison(
        [columns[name] for name in inputs[:_MAX_INPUTS]],
        targets,
        _factorize_key([columns[name] for name in by]) if by else positions,
        None if by else positions >= (1 - _HOLDOUT_FRACTION) * len(rows),
    )
    usable_columns = [
        column
        for column in (columns[name] for name in candidates)
        if "<" not in column.dtype
        and column.distinct_count > 1
        and column.non_null_count >= _NEAR_TOTAL_FRACTION * len(rows)
    ]
    results = []
    for key in _candidate_keys(usable_columns, targets):
        codes = _factorize_key(key)
        shares_label = has_one_label_per_group(group_agreement(codes, targets), outcome)
        # Later rows of a known subject are what a time split means to test.
        if (by or shares_label) and (scores := comparison.scores(codes)):
            is_subject = _is_subject(key, usable_columns, targets, shares_label=shares_label)
            results.append(
                MemorizedGroups(tuple(candidate.name for candidate in key), *scores, is_subject)
            )
    if by and not results and group_agreement(positions // 2, targets) > _MIN_AGREEMENT:
        block_size = min(len(rows), _FIT_SAMPLE_SIZE) // _BLOCK_COUNT
        if scores := comparison.scores(positions // block_size):
            return MemorizedGroups((), *scores, is_subject=False)
    return max(
        results,
        key=lambda candidate: (
            candidate.is_subject,
            candidate.planned_score - candidate.held_out_score,
        ),
        default=None,
    )


def _factorize_key(key: Sequence[DraftColumn]) -> Ints:
    """Returns group codes, placing each row with a null key in its own group."""
    codes = group_codes([column.values for column in key])
    return np.where(codes < 0, count_groups(codes) + np.cumsum(codes < 0) - 1, codes)


def _agreement_lower_bound(codes: Ints, targets: Floats) -> float:
    """Returns a lower bound on within-group label similarity, or -1 if too few keys repeat."""
    repeat_count = len(codes) - count_groups(codes)
    if repeat_count < max(_MIN_GROUPS, 0.05 * len(codes)):
        return -1.0
    agreement = group_agreement(codes, targets)
    return float(agreement - 4 * (1 - agreement) / np.sqrt(repeat_count))


def _candidate_keys(columns: Sequence[DraftColumn], targets: Floats) -> list[list[DraftColumn]]:
    """Returns the most promising column sets to test for memorization."""
    agreement = {
        column.name: _agreement_lower_bound(_factorize_key([column]), targets) for column in columns
    }
    ranked_columns = [column for column in columns if agreement[column.name] > -1]
    ranked_columns = sorted(ranked_columns, key=lambda column: -agreement[column.name])[
        :_MAX_INPUTS
    ]
    # A measurement such as the day of a study may explain more than the subject does.
    single_keys = [
        [column]
        for column in ranked_columns
        if agreement[column.name] > _MIN_AGREEMENT / 2
        or _has_repeated_measurements([column], columns)
        if _may_identify_subjects([column], columns)
    ]
    single_keys.sort(key=lambda key: not has_arbitrary_order(key[0], targets[:, 0]))
    composite_keys = [
        key
        for key in _composite_keys(ranked_columns, targets)
        if _may_identify_subjects(key, columns)
    ]
    return [*single_keys[:_MAX_CANDIDATES], *composite_keys]


def _composite_keys(
    ranked_columns: Sequence[DraftColumn], targets: Floats
) -> Iterator[list[DraftColumn]]:
    """Yields columns that jointly identify a subject, such as age, height and town."""
    key = list(ranked_columns[:1])
    best_agreement = _agreement_lower_bound(_factorize_key(key), targets) if key else 1.0
    while best_agreement < _NEAR_TOTAL_FRACTION and len(key) < min(
        len(ranked_columns), _MAX_KEY_COLUMNS
    ):
        candidates = [
            column for column in ranked_columns if all(column is not member for member in key)
        ]
        gains = [
            _agreement_lower_bound(_factorize_key([*key, column]), targets) - best_agreement
            for column in candidates
        ]
        if max(gains) < 0.02:
            break
        key.append(candidates[int(np.argmax(gains))])
        best_agreement += max(gains)
    if len(key) > 1 and best_agreement > _MIN_AGREEMENT:
        yield key


def _may_identify_subjects(key: Sequence[DraftColumn], columns: Sequence[DraftColumn]) -> bool:
    """Checks whether a key may identify individuals, such as patients, rather than categories."""
    codes = _factorize_key(key)
    sizes = np.bincount(codes)
    if len(sizes) < _MIN_GROUPS or sizes.max() > _MAX_GROUP_FRACTION * len(codes):
        return False
    if _has_repeated_measurements(key, columns):
        return True
    is_plain_category = len(key) == 1 and key[0].dtype == "str" and is_category(key[0])
    return bool(sizes.mean() <= _MAX_ROWS_PER_SUBJECT and not is_plain_category)


def _has_contiguous_groups(codes: Ints) -> bool:
    """Checks whether most groups consist of contiguous rows."""
    extra_runs = np.count_nonzero(np.diff(codes)) + 1 - count_groups(codes)
    return bool(extra_runs < 0.3 * np.count_nonzero(np.bincount(codes) > 1))


def _has_repeated_measurements(key: Sequence[DraftColumn], columns: Sequence[DraftColumn]) -> bool:
    """Checks whether groups look like repeated measurements, such as one row per visit."""
    codes = _factorize_key(key)
    return _has_contiguous_groups(codes) or any(
        count_groups(_factorize_key([*key, column])) >= _NEAR_TOTAL_FRACTION * len(codes)
        for column in columns
        if column.distinct_count * count_groups(codes) <= 1.5 * len(codes)
    )


def _is_subject(
    key: Sequence[DraftColumn],
    columns: Sequence[DraftColumn],
    targets: Floats,
    *,
    shares_label: bool,
) -> bool:
    codes = _factorize_key(key)
    if len(codes) > _MAX_ROWS_PER_SUBJECT * count_groups(codes):
        return False
    if len(key) > 1:  # combinations of categories repeat by chance, and may decide the outcome
        is_sparse = np.prod([float(column.distinct_count) for column in key]) > 5 * count_groups(
            codes
        )
        return bool(is_sparse and (shares_label or _has_contiguous_groups(codes)))
    if shares_label or len(codes) < _MIN_ROWS_PER_CATEGORY * count_groups(codes):
        return True
    # A string could also be a category, such as a country, by which the file is sorted.
    is_code = key[0].dtype != "str" and has_arbitrary_order(key[0], targets[:, 0])
    return is_code and _has_repeated_measurements(key, columns)


@dataclass(frozen=True, slots=True)
class _SplitComparison:
    """Compares the planned split with a split that holds out whole groups.

    ``planned`` contains the planned split's group codes. ``is_newest`` marks the test rows of a
    time-based split, and is None for a random split.
    """

    inputs: Sequence[DraftColumn]
    targets: Floats
    planned: Ints
    is_newest: Mask | None

    def scores(self, groups: Ints) -> tuple[float, float] | None:
        """Returns the planned and group-holdout scores, or None if they are similar."""
        rng = np.random.default_rng(0)
        groups = rng.permutation(count_groups(groups))[groups]
        max_groups = max(_BLOCK_COUNT, count_groups(groups) * _FIT_SAMPLE_SIZE // len(groups))
        rows = np.flatnonzero(groups < max_groups)
        rows = np.sort(rng.permutation(rows)[: 2 * _FIT_SAMPLE_SIZE])
        test_mask = np.ones(len(rows), bool) if self.is_newest is None else self.is_newest[rows]
        train_mask = test_mask if self.is_newest is None else ~test_mask
        groups, targets = groups[rows], self.targets[rows]
        overlap_count = np.isin(groups[test_mask], groups[train_mask]).sum()
        variance = targets[test_mask].var(axis=0).sum() if overlap_count >= _MIN_GROUPS else 0
        if not variance or len(np.unique(groups[train_mask] % _FOLD_COUNT)) < _FOLD_COUNT:
            return None
        features = np.column_stack([to_floats(take_rows(column, rows)) for column in self.inputs])
        targets = (targets - targets.mean(axis=0)) / np.sqrt(variance)
        planned_folds = rng.integers(_FOLD_COUNT, size=count_groups(self.planned))[
            self.planned[rows]
        ]
        planned_errors = _out_of_fold_errors(features, targets, planned_folds, train_mask)[
            test_mask
        ]
        if planned_errors.mean() > 1 - _MIN_SCORE_GAP:
            return None
        held_out_errors = _out_of_fold_errors(features, targets, groups % _FOLD_COUNT, train_mask)[
            test_mask
        ]
        # No model needs to be worse than a constant.
        planned_mse, held_out_mse = (
            float(planned_errors.mean()),
            min(1.0, float(held_out_errors.mean())),
        )
        group_indices = np.unique(groups[test_mask], return_inverse=True)[1]
        gaps = np.bincount(group_indices, np.sqrt(held_out_errors) - np.sqrt(planned_errors))
        is_significant = gaps.mean() * np.sqrt(len(gaps)) > _MIN_Z_SCORE * gaps.std()
        # Near a perfect score, a small gap is a much larger error.
        is_large = held_out_mse > max(
            planned_mse + _MIN_SCORE_GAP, planned_mse * _MIN_ERROR_RATIO
        ) or held_out_mse > max(planned_mse + 0.01, 1.5 * planned_mse)
        if is_significant and is_large:
            return 1 - planned_mse, 1 - held_out_mse
        return None


def _out_of_fold_errors(features: Floats, targets: Floats, folds: Ints, train_mask: Mask) -> Floats:
    """Returns each row's out-of-fold squared error."""
    predictions = np.zeros_like(targets)
    for fold in np.unique(folds):
        is_held_out = folds == fold
        if (rows := train_mask & ~is_held_out).any():
            predictions[is_held_out] = fit_trees(features[rows], targets[rows])(
                features[is_held_out]
            )
    return np.asarray(((predictions - targets) ** 2).sum(axis=1))
