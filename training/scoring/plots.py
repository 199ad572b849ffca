"""Plots evaluations and searches as PNG files."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from tondo.training.definition.metrics import AnyMetric, is_higher_better
from tondo.training.scoring.evaluation import Curves
from tondo.training.tuning.space import Range, Space
from tondo.training.tuning.trial import Trial

_TEXT_COLOR, _GRID_COLOR = "#1f2933", "#d9dee5"
_COLORS = ("#b4431f", "#52708f", "#8a8d3f", "#7a5c94")
_DPI = 140
_BOTTOM, _SIDE = 66, 580
"""The position and size of an evaluation's panels, in pixels."""
_PLOTS_PER_ROW = 3
"""The number of plots per row in a search figure."""


def plot_evaluation(path: Path, title: str, models: Sequence[tuple[Curves, float | None]]) -> Path:
    """Plots ROC and calibration curves. ``models`` has (curves, AUC) pairs, candidate first."""
    canvas = _Canvas(1540, 728)
    canvas.text(770, 698, title, 14, weight="bold")
    max_rate = max(max(b.promised, b.observed) for c, _ in models for b in c.calibration)
    limit = min(1.0, max_rate * 1.15 + 0.02)  # with some room above the highest bin
    roc, calibration = _Panel(canvas, 110, 1.0), _Panel(canvas, 880, limit)
    roc.draw_axes("ROC", "false positive rate", "true positive rate")
    calibration.draw_axes("Calibration", "predicted probability", "observed rate")
    for index, (curves, auc) in enumerate(models):
        color, row = _COLORS[index % len(_COLORS)], len(models) - index
        name = f"{curves.name}  (AUC {'undefined' if auc is None else f'{auc:.3f}'})"
        roc.draw_curve([*zip(curves.false_positive, curves.true_positive, strict=True)], color)
        points = [(bucket.promised, bucket.observed) for bucket in curves.calibration]
        calibration.draw_curve(points, color, marker="o", markersize=5)
        roc.draw_legend(row, name, color)
        calibration.draw_legend(row, curves.name, color)
    path.parent.mkdir(parents=True, exist_ok=True)
    canvas.save(path)
    return path


class _Canvas:
    """Draws at fixed pixels from the bottom left, which is much faster than laying out a figure."""

    def __init__(self, width: int, height: int) -> None:
        from matplotlib.backends.backend_agg import RendererAgg

        self._renderer: Any = RendererAgg(width, height, _DPI)
        np.asarray(self._renderer.buffer_rgba()).fill(255)

    def line(self, points: Any, color: str, width: float, **style: Any) -> None:
        from matplotlib.lines import Line2D

        x, y = np.transpose(points)
        Line2D(x, y, color=color, linewidth=width, **style).draw(self._renderer)

    def text(
        self,
        x: float,
        y: float,
        text: str,
        size: int,
        anchor: float = 0.5,
        angle: int = 0,
        weight: Any = "normal",
    ) -> None:
        """Puts the fraction ``anchor`` of the text before the point. ``angle`` is 0 or 90."""
        from matplotlib.font_manager import FontProperties

        renderer, font = self._renderer, FontProperties(size=size, weight=weight)
        shift = anchor * renderer.get_text_width_height_descent(text, font, False)[0]
        x, y = (x, y - shift) if angle else (x - shift, y)
        context = renderer.new_gc()
        context.set_foreground(_TEXT_COLOR)
        renderer.draw_text(context, x, renderer.height - y, text, font, angle)

    def save(self, path: Path) -> None:
        from matplotlib.image import imsave

        imsave(path, self._renderer.buffer_rgba(), pil_kwargs={"compress_level": 1})


@dataclass(frozen=True, slots=True)
class _Panel:
    """A square chart whose axes both go from 0 to ``limit``."""

    canvas: _Canvas
    left: int
    limit: float

    def draw_axes(self, title: str, x_label: str, y_label: str) -> None:
        canvas, left, limit = self.canvas, self.left, self.limit
        step = next(step for step in (0.005, 0.01, 0.02, 0.05, 0.1, 0.2) if limit <= 7 * step)
        for tick in np.arange(0, limit + 1e-9, step):
            self.draw_curve([(tick, 0), (tick, limit)], _GRID_COLOR, 0.8)
            self.draw_curve([(0, tick), (limit, tick)], _GRID_COLOR, 0.8)
            canvas.text(left + _SIDE * tick / limit, _BOTTOM - 24, f"{tick:g}", 10)
            canvas.text(left - 8, _BOTTOM + _SIDE * tick / limit - 7, f"{tick:g}", 10, anchor=1)
        self.draw_curve([(0, 0), (limit, limit)], "#9aa5b1", 1, linestyle=(0, (4, 3)))
        canvas.text(left, _BOTTOM + _SIDE + 14, title, 12, anchor=0)
        canvas.text(left + _SIDE / 2, _BOTTOM - 52, x_label, 10)
        canvas.text(left - 72, _BOTTOM + _SIDE / 2, y_label, 10, angle=90)

    def draw_curve(self, points: Any, color: str, width: float = 2, **style: Any) -> None:
        pixels = np.add(np.multiply(points, _SIDE / self.limit), (self.left, _BOTTOM))
        self.canvas.line(pixels, color, width, **style)

    def draw_legend(self, row: int, name: str, color: str) -> None:
        right, y = self.left + _SIDE - 14, _BOTTOM + 26 * row
        self.canvas.line([(right - 36, y), (right, y)], color, 2)
        self.canvas.text(right - 48, y - 6, name, 9, anchor=1)


def _create_figure(title: str, height: float) -> Any:
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    figure = Figure(figsize=(11, height), dpi=_DPI, facecolor="white", layout="constrained")
    FigureCanvasAgg(figure)
    figure.suptitle(title, fontsize=14, color=_TEXT_COLOR)
    return figure


def _apply_style(axes: Any) -> None:
    """Applies the shared plot style: a pale grid and no frame."""
    axes.grid(True, color=_GRID_COLOR, linewidth=0.8)
    axes.set_axisbelow(True)
    axes.tick_params(colors=_TEXT_COLOR, length=0)
    for side in axes.spines.values():
        side.set_visible(False)


def plot_search(path: Path, trials: Iterable[Trial], space: Space, metric: AnyMetric) -> Path:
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


def _draw_history(axes: Any, trials: list[Trial], metric: AnyMetric) -> None:
    _draw_trials(axes, trials, [trial.number for trial in trials], "trial")
    pick_best = np.maximum if is_higher_better(metric) else np.minimum
    values = pick_best.accumulate([trial.value or 0.0 for trial in trials])
    axes.step([trial.number for trial in trials], values, where="post", color=_COLORS[0])


def _draw_trials(axes: Any, trials: list[Trial], values: list[Any], label: str) -> None:
    """Draws a scatter plot with one dot per trial."""
    _apply_style(axes)
    is_number = all(isinstance(value, int | float) for value in values)
    x = values if is_number else [str(value) for value in values]
    axes.scatter(x, [trial.value for trial in trials], color=_COLORS[1], s=22)
    axes.set_xlabel(label, color=_TEXT_COLOR)
