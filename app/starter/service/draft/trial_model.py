"""Fits a small model during init to find out which features drive the score."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import numpy as np

from tondo.training.package.arrays import Floats

_XGBOOST_PARAMETERS = {
    "eta": 0.3,
    "max_depth": 7,
    "min_child_weight": 2,
    "nthread": 1,
    "verbosity": 0,
}
_BOOSTING_ROUNDS = 25
_MIN_ROWS, _MAX_ROWS, _MAX_CLASSES = 60, 3_000, 3
_MAX_TOP_FEATURES = 4
_MIN_IMPORTANCE, _MIN_Z_SCORE = 0.01, 3
_NEAR_PERFECT_SCORE = 0.98


def fit_trees(features: Floats, targets: Floats, **parameters: float) -> Callable[[Floats], Floats]:
    """Fits gradient-boosted trees to a target matrix and returns a predict function."""
    import xgboost

    limit = float(np.finfo(np.float32).max)
    data = xgboost.DMatrix(np.clip(features, -limit, limit), targets, nthread=1)
    model = xgboost.train(_XGBOOST_PARAMETERS | parameters, data, _BOOSTING_ROUNDS)

    def predict(rows: Floats) -> Floats:
        predictions = model.inplace_predict(np.clip(rows, -limit, limit))
        return np.asarray(predictions).reshape(-1, targets.shape[1])

    return predict


class TrialModel:
    """A model trained on two thirds of a sample and tested on the rest."""

    def __init__(self, columns: Mapping[str, Floats], outcomes: Floats) -> None:
        self._rows = np.random.default_rng(0).permutation(len(outcomes))[:_MAX_ROWS]
        self._columns = {name: values[self._rows] for name, values in columns.items()}
        targets = outcomes[self._rows][:, np.argsort(-outcomes.mean(axis=0))[:_MAX_CLASSES]]
        self._test_size = len(targets) // 3
        spread = np.sqrt(targets[: self._test_size].var(axis=0).sum()) if self._test_size else 0
        self._can_fit = bool(columns and spread and len(targets) >= _MIN_ROWS)
        self._targets = (targets - targets.mean(axis=0)) / (spread or 1)

    def top_features(self) -> list[str]:
        """Returns the top columns by permutation importance."""
        if not self._can_fit:
            return []
        names = list(self._columns)
        features, compute_errors = self._fit(names, max_depth=4, min_child_weight=5)
        baseline, losses = compute_errors(features), {}
        for index, name in enumerate(names):
            shuffled_features = features.copy()
            shuffled_features[:, index] = np.roll(
                features[:, index], 1
            )  # the rows are in random order
            loss = compute_errors(shuffled_features) - baseline
            if loss.mean() > max(_MIN_IMPORTANCE, _MIN_Z_SCORE * loss.std() / np.sqrt(len(loss))):
                losses[name] = float(loss.mean())
        ranked_names = sorted(losses, key=lambda name: -losses[name])[:_MAX_TOP_FEATURES]
        return [name for name in ranked_names if losses[name] > 0.05 * losses[ranked_names[0]]]

    def near_perfect_predictors(self) -> list[str]:
        """Returns the top features if they predict the label almost perfectly, or else []."""
        if not (names := self.top_features()):
            return []
        features, compute_errors = self._fit(names)
        squared_errors = compute_errors(features)
        if len(np.unique(self._targets[:, 0])) == 2:
            # Trees only approximate a curved boundary, so compare with the majority class.
            target_ranges = np.ptp(self._targets, axis=0)
            error_rate = (squared_errors > (target_ranges**2).sum() / 4).mean()
            majority_count = np.unique(self._targets, axis=0, return_counts=True)[1].max()
            return names if error_rate < 0.1 * (1 - majority_count / len(self._targets)) else []
        return names if squared_errors.mean() < 1 - _NEAR_PERFECT_SCORE else []

    def _fit(
        self, names: list[str], **parameters: float
    ) -> tuple[Floats, Callable[[Floats], Floats]]:
        """Fits a model and returns the test features and a squared-error function."""
        features, n_test = np.column_stack([self._columns[name] for name in names]), self._test_size
        predict = fit_trees(features[n_test:], self._targets[n_test:], **parameters)
        test_targets = self._targets[:n_test]
        return features[:n_test], lambda rows: ((predict(rows) - test_targets) ** 2).sum(axis=1)
