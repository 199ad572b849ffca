"""The Python API for backtests."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import date
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.client.arguments import (
    DurationLike,
    TimestampLike,
    stringify_values,
)
from tondo.app.client.summarized import as_backtest
from tondo.app.errors import Usage
from tondo.app.models.runs import RunMethods

if TYPE_CHECKING:
    from tondo.app.models.runs import FinishedRun
    from tondo.training.backtest.results import BacktestResult
    from tondo.training.canvas import CanvasModel


class BacktestMethods(RunMethods):
    """Backtest methods of ``Store``."""

    def backtest(
        self,
        model: str | CanvasModel,
        *,
        every: DurationLike,
        start: TimestampLike | date | None = None,
        end: TimestampLike | date | None = None,
        label_delay: DurationLike | None = None,
        out: str | Path | None = None,
        predictions: str | Path | None = None,
        project: str | Path | None = None,
        local: bool | None = None,
        **settings: Any,
    ) -> BacktestResult:
        """Trains a model at past dates on the data known then, and scores each following period.

        No version is registered. Repeating an interrupted call resumes it.

        Args:
            model: A family's name, or a model object, whose features need not be applied.
            every: The time between retrainings, such as ``7d`` or ``1mo``.
            start: The first training date. Defaults to at most 12 periods before ``end``.
            end: The end of the last period, exclusive. Defaults to the end of the labeled rows.
            label_delay: The time until a label column is final, if the spine does not declare it.
            out: A ``.html``, ``.md`` or ``.json`` file for the report.
            predictions: A Parquet file for the scored rows.
            project: A project directory, whose features need not be applied.
            local: True trains in this process, False in parallel on Ray. The default depends on
                data size.
            settings: Training parameters, such as ``max_depth=4``.
        """
        options = {"every": every, "start": start, "end": end, "label_delay": label_delay}
        return self._run_backtest(
            lambda request: self._train_and_wait(model, request, project, local),
            {**options, "applied": project is None},
            stringify_values(settings),
            [] if out is None else [Path(out)],
            None if predictions is None else Path(predictions),
        )

    def _run_backtest(
        self,
        execute: Callable[[Mapping[str, Any]], FinishedRun],
        options: Mapping[str, Any],
        settings: Mapping[str, str],
        reports: list[Path],
        predictions: Path | None,
    ) -> BacktestResult:
        """Checks the output paths, passes a ``POST /runs`` body to ``execute``, and writes them."""
        from tondo.app.models.backtests.service.reports import write_report
        from tondo.app.reports.files import check_report_path
        from tondo.features.offline.outputs import check_writable

        for path in reports:
            check_report_path(path)
        if predictions is not None:
            if predictions.suffix.lower() != ".parquet":
                message = f"cannot write the predictions to {predictions}"
                raise Usage(message, "Choose a file name that ends in .parquet.")
            check_writable(predictions)
        options = self._fields("Backtest", {**options, "predictions": predictions is not None})
        run = execute({"settings": settings, "backtest": options})
        result = run["backtest"]
        if predictions is not None:
            self.write_backtest_predictions(run["run"], predictions)
            result["predictions"] = str(predictions)
        for path in reports:
            write_report(path, result)
        request = {"settings": settings, "backtest": {**options, "predictions": True}}
        return as_backtest(result, self, run["run"], lambda: execute(request))
