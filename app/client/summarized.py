"""Results that print a summary instead of all their keys, and that offer data frames."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Self, cast

from tondo.app.client.arguments import format_version_arg
from tondo.app.client.display import Listing, Result, as_result, to_frame
from tondo.app.data.features import format_ingest_result
from tondo.app.errors import Conflict, NotFound, TondoError, Usage
from tondo.app.models.inspection import ComparedRun, summarize_comparison
from tondo.app.models.runs import summarize_run
from tondo.app.projects.apply import summarize_plan
from tondo.app.reports.summary import Summary, draw_bars
from tondo.features.findings.results import read_findings
from tondo.features.system.boundary import boundary

if TYPE_CHECKING:
    import pandas as pd

    from tondo.app.client.calls import Client
    from tondo.app.client.store import Store

_ESTIMATES = ("retrained", "never_retrained", "baseline", "retraining_gain", "baseline_gain")


class SummarizedResult(Result):
    """A result that prints a summary. ``dict(result)`` shows everything.

    Its attributes may hold a client, and so an API key. Copies share them, and pickles omit them.
    """

    def __repr__(self) -> str:
        summary = self._summary()
        return summary.text() if summary else super().__repr__()

    def _repr_html_(self) -> str:
        summary = self._summary()
        return summary.html(self._figure()) if summary else super()._repr_html_()

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (dict(self),)

    def __copy__(self) -> Self:
        return type(self)(self)._with(**vars(self))

    def __deepcopy__(self, memo: dict[int, Any]) -> Self:
        return type(self)(deepcopy(dict(self), memo))._with(**vars(self))

    def _with(self, **attributes: Any) -> Self:
        vars(self).update(attributes)
        return self

    def _summary(self) -> Summary | None:
        try:
            summary = self._summarize(self)
        except LookupError, TypeError:  # its owner has edited the dict
            return None
        findings = read_findings(self.get("result") or self)
        if codes := dict.fromkeys(f.code for f in findings if f.severity != "acknowledged"):
            return replace(summary, lines=[*summary.lines, f"findings: {', '.join(codes)}"])
        return summary

    def _summarize(self, data: Any) -> Summary:
        raise NotImplementedError

    def _figure(self) -> str:
        return ""


class SummarizedRun(SummarizedResult):
    """A training run. Its frames are computed on request, from the version that it registered."""

    _client: Store | None = None

    def importances(self) -> pd.DataFrame:
        """Returns each feature's permutation, SHAP and gain importance, most important first."""
        return self._store().importances(self)

    def segments(self) -> pd.DataFrame:
        """Returns the metrics of all test rows, and of each of the model's segments."""
        return self._store().segments(self)

    def predictions(self) -> pd.DataFrame:
        """Returns the test rows' time, keys, label and prediction, which give the run's metrics."""
        return self._store().test_predictions(self)

    def explanations(self, limit: int = 200) -> pd.DataFrame:
        """Returns each feature's contribution for up to ``limit`` evenly spaced test rows."""
        return self._store().test_explanations(self, limit)

    def inputs(self, *, held_out: bool = False) -> pd.DataFrame:
        """Returns the test rows as the matrix that ``fitted_model`` takes, with column names."""
        return self._store().test_inputs(self, held_out=held_out)

    def fitted_model(self, *, held_out: bool = False) -> Any:
        """Returns the model in its library's form; with ``held_out``, as it was before a refit."""
        return self._store().fitted_model(self, held_out=held_out)

    def curves(self) -> pd.DataFrame:
        """Returns what the trainer and the steps logged, with a row for each round or epoch."""
        return self._store().curves(self)

    @boundary
    def trials(self) -> pd.DataFrame:
        """Returns a search's trials, best first, with their validation metric and parameters."""
        if "search" not in self:
            raise Usage(f"run {self['run']} is not a search", "Start one with store.tune(model).")
        trials = to_frame(self["search"]["trials"])
        parameters = to_frame(trials.pop("parameters"))
        parameters = parameters.rename(columns={name: f"{name}_parameter" for name in trials})
        return trials.join(parameters).set_index("trial")

    def _store(self) -> Store:
        if self._client is None:
            message = "a result that was unpickled has no connection"
            raise Usage(message, f"Fetch it again: store.run({self['run']!r})")
        return self._client

    def _summarize(self, data: Any) -> Summary:
        return summarize_run(data)

    def _figure(self) -> str:
        try:
            evaluation = self._store()._evaluation(format_version_arg(self))
        except TondoError, OSError:  # the rest of the summary needs no version and no platform
            return ""
        losses = {row["feature"]: row["permutation"] for row in evaluation["importances"]}
        return draw_bars(
            ["Feature", f"Importance ({evaluation['metric']} lost if shuffled)"],
            {name: loss for name, loss in losses.items() if loss is not None},
        )


class SummarizedBacktest(SummarizedResult):
    """A backtest, with frames of its periods and of the rows that it scored."""

    _client: Store | None = None
    _run: str
    _repeat: Callable[[], Mapping[str, Any]]

    @boundary
    def periods(self) -> pd.DataFrame:
        """Returns each period's metric for the three models and their gains, with 95% intervals."""
        rows = []
        for period in self["periods"]:
            row = {name: period[name] for name in ("start", "end", "status", "rows", "mean_label")}
            for name in _ESTIMATES:
                for key, suffix in {"value": "", "low": "_low", "high": "_high"}.items():
                    row[name + suffix] = period[name] and period[name][key]
            rows.append(row | {"note": period["note"]})
        times = dict.fromkeys(("start", "end"), "datetime64[us, UTC]")
        return to_frame(rows).astype(times).set_index("start")

    @boundary
    def predictions(self) -> pd.DataFrame:
        """Returns the scored rows, with their features, label, fold and three predictions.

        Unless the platform still has them, this repeats the backtest with its cached models.
        Raises Conflict if that gives other scores.
        """
        import pyarrow.parquet as pq

        if (client := self._client) is None:
            raise Usage("a result that was unpickled has no connection", "Run the backtest again.")
        with client._transport.scratch_directory() as folder:
            path = folder / "predictions.parquet"
            if self._run:
                with suppress(NotFound):  # they are kept for a day
                    client.write_backtest_predictions(self._run, path)
            if not path.exists():
                run = self._repeat()
                if _scores(run["backtest"]) != _scores(self):
                    message = "the data or the model has changed since this backtest"
                    raise Conflict(message, "Run the backtest again.")
                self._run = run["run"]
                client.write_backtest_predictions(self._run, path)
            return pq.read_table(path).to_pandas(maps_as_pydicts="strict")

    def _summarize(self, data: Any) -> Summary:
        from tondo.app.models.backtests import summarize

        return summarize(data)


class SummarizedReplay(SummarizedResult):
    """A replay of logged requests."""

    def _summarize(self, data: Any) -> Summary:
        from tondo.app.serving.replay import summarize

        return summarize(data)


class SummarizedPlan(SummarizedResult):
    """Changes to resources that have not been applied."""

    def _summarize(self, data: Any) -> Summary:
        return summarize_plan(data, is_applied=False)


class SummarizedApply(SummarizedResult):
    """Changes to resources that were applied."""

    def _summarize(self, data: Any) -> Summary:
        return summarize_plan(data, is_applied=True)


class SummarizedIngest(SummarizedResult):
    """The row counts of an ingestion."""

    def _summarize(self, data: Any) -> Summary:
        repeated = 'these rows. To fill new columns, ingest the whole table with replace="all"'
        return Summary(format_ingest_result(data, repeated))


class ComparisonListing(Listing[ComparedRun]):
    """Runs that were compared on the same rows."""

    def to_pandas(self) -> pd.DataFrame:
        """Converts the rows to a pandas DataFrame, with a column for each metric."""
        frame = to_frame(self)
        return frame.drop(columns="metrics").join(to_frame(frame["metrics"]))

    def __repr__(self) -> str:
        return summarize_comparison(self).text() if self else super().__repr__()

    def _repr_html_(self) -> str:
        return summarize_comparison(self).html() if self else super()._repr_html_()


def as_run[Row: Mapping[str, Any]](run: Row, client: Client) -> Row:
    """Like ``as_result``, for a training run whose frames ``client`` can fetch."""
    return as_result(run, lambda data: SummarizedRun(data)._with(_client=client))


def as_backtest[Row: Mapping[str, Any]](
    backtest: Row, client: Client, run: str, repeat: Callable[[], Mapping[str, Any]]
) -> Row:
    """Like ``as_result``. ``repeat`` runs the backtest again and keeps its predictions."""
    run = run if backtest["predictions"] else ""
    result = cast(SummarizedBacktest, as_result(backtest, SummarizedBacktest))
    return cast(Row, result._with(_client=client, _run=run, _repeat=repeat))


def as_plan[Row: Mapping[str, Any]](changes: Row, *, is_applied: bool = False) -> Row:
    """Like ``as_result``, for the result of ``plan``, ``diff`` or ``apply``."""
    return as_result(changes, SummarizedApply if is_applied else SummarizedPlan)


def as_ingest[Row: Mapping[str, Any]](result: Row) -> Row:
    """Like ``as_result``, for the result of ``ingest``."""
    return as_result(result, SummarizedIngest)


def _scores(backtest: Mapping[str, Any]) -> list[list[Any]]:
    return [[each[key] for key in ("start", "rows", *_ESTIMATES)] for each in backtest["periods"]]
