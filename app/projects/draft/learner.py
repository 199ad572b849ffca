"""Chooses how the model of a drafted project is fitted."""

from __future__ import annotations

from tondo.app.projects.draft.choices import Choices

_FEW_ROWS = 5_000
_SMALL = '{"eta": 0.05, "max_depth": 3, "subsample": 0.7, "colsample_bytree": 0.4}'
_LARGE = '{"eta": 0.1, "max_depth": 6, "subsample": 0.8, "colsample_bytree": 0.8}'


def learner_arguments(choices: Choices) -> dict[str, str]:
    """The arguments of ``CanvasModel`` that control fitting, as Python source by name."""
    return {
        "parameters": _SMALL if choices.main.rows < _FEW_ROWS else _LARGE,
        "rounds": "1000",
        "early_stopping": "50",
    }
