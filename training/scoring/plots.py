"""Plots evaluations and searches as PNG files."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from tondo.training.scoring.evaluation import Curves
from tondo.training.scoring.metrics import HIGHER_IS_BETTER
from tondo.training.tuning.space import Range, Space
from tondo.training.tuning.trial import Trial

_TEXT_COLOR, _GRID_COLOR = "#1f2933", "#d9dee5"
_COLORS = ("#b4431f", "#52708f", "#8a8d3f", "#7a5c94")
_PLOTS_PER_ROW = 3
"""The number of plots per row in a search figure."""


def plot_evaluation(path: Path, title: str, models: Sequence[tuple[Curves, float | None]]) -> Path:
    """Plots ROC and calibration curves. ``models`` has (curves, AUC) pairs, candidate first."""
    figure = _create_figure(title, 5.2, fontweight="bold")
    roc_axes, calibration_axes = figure.subplots(1, 2)
    for axes in (roc_axes, calibration_axes):
        _apply_style(axes)
    for index, (curves, auc) in enumerate(models):
        style = {"color": _COLORS[index % len(_COLORS)], "linewidth": 2}
        name = f"{curves.name}  (AUC {'undefined' if auc is None else f'{auc:.3f}'})"
        roc_axes.plot(curves.false_positive, curves.true_positive, label=name, **style)
        points = [(bucket.promised, bucket.observed) for bucket in curves.calibration]
        calibration_axes.plot(
            *zip(*points, strict=True), label=curves.name, marker="o", markersize=5, **style
        )
    max_rate = max(max(b.promised, b.observed) for c, _ in models for b in c.calibration)
    _label_axes(roc_axes, "ROC", "false positive rate", "true positive rate", 1.0)
    limit = min(1.0, max_rate * 1.15 + 0.02)  # with some room above the highest bin
    _label_axes(calibration_axes, "Calibration", "predicted probability", "observed rate", limit)
    path.parent.mkdir(parents=True, exist_ok=True)
    figure.savefig(path, metadata={"Software": None})
    return path


def _create_figure(title: str, height: float, **font: Any) -> Any:
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    figure = Figure(figsize=(11, height), dpi=140, facecolor="white", layout="constrained")
    FigureCanvasAgg(figure)
    figure.suptitle(title, fontsize=14, color=_TEXT_COLOR, **font)
    return figure


def _apply_style(axes: Any) -> None:
    """Applies the shared plot style: a pale grid and no frame."""
    axes.grid(True, color=_GRID_COLOR, linewidth=0.8)
    axes.set_axisbelow(True)
    axes.tick_params(colors=_TEXT_COLOR, length=0)
    for side in axes.spines.values():
        side.set_visible(False)


def _label_axes(axes: Any, title: str, x_label: str, y_label: str, limit: float) -> None:
    axes.plot([0, limit], [0, limit], color="#9aa5b1", linewidth=1, linestyle=(0, (4, 3)))
    axes.set_xlim(0, limit)
    axes.set_ylim(0, limit)
    axes.set_aspect("equal")
    axes.set_title(title, fontsize=12, color=_TEXT_COLOR, loc="left")
    axes.set_xlabel(x_label, color=_TEXT_COLOR)
    axes.set_ylabel(y_label, color=_TEXT_COLOR)
    axes.legend(frameon=False, fontsize=9, loc="lower right", labelcolor=_TEXT_COLOR)


def plot_search(path: Path, trials: Iterable[Trial], space: Space, metric: str) -> Path:
    """Plots a search's metric by trial number and against each parameter.

    Raises ModuleNotFoundError if the plot library is not installed.
    """
    scored_trials = [trial for trial in trials if trial.value is not None and not trial.fold]
    rows = -(-(1 + len(space)) // _PLOTS_PER_ROW)
    figure = _create_figure(f"{metric} on the validation period", 3.4 * rows + 0.4)
    panels = figure.subplots(rows, _PLOTS_PER_ROW, squeeze=False).flat
    _draw_history(next(panels), scored_trials, metric)
    for name, option in space.items():
        axes = next(panels)
        _draw_trials(
            axes, scored_trials, [trial.parameters.get(name) for trial in scored_trials], name
        )
        if isinstance(option, Range) and option.log:
            ticks = np.geomspace(option.low, option.high, 4)
            axes.set_xscale("log")
            axes.set_xticks(ticks, [f"{tick:.2g}" for tick in ticks])
            axes.minorticks_off()
    for unused_axes in panels:
        unused_axes.set_axis_off()
    figure.savefig(path, metadata={"Software": None})
    return path


def _draw_history(axes: Any, trials: list[Trial], metric: str) -> None:
    _draw_trials(axes, trials, [trial.number for trial in trials], "trial")
    pick_best = np.maximum if metric in HIGHER_IS_BETTER else np.minimum
    values = pick_best.accumulate([trial.value or 0.0 for trial in trials])
    axes.step([trial.number for trial in trials], values, where="post", color=_COLORS[0])


def _draw_trials(axes: Any, trials: list[Trial], values: list[Any], label: str) -> None:
    """Draws a scatter plot with one dot per trial."""
    _apply_style(axes)
    is_number = all(isinstance(value, int | float) for value in values)
    x = values if is_number else [str(value) for value in values]
    axes.scatter(x, [trial.value for trial in trials], color=_COLORS[1], s=22)
    axes.set_xlabel(label, color=_TEXT_COLOR)
