"""The Python API for replaying logged requests."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.client.arguments import (
    DurationLike,
    TimestampLike,
    format_duration_arg,
    format_time_arg,
)
from tondo.app.client.calls import OperationClient, as_documents
from tondo.app.client.display import as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.client.summarized import SummarizedReplay
from tondo.app.errors import Usage
from tondo.features.durations import is_duration
from tondo.features.findings import Finding

if TYPE_CHECKING:
    from tondo.app.replay import operations
    from tondo.app.replay.results import ReplayReport
else:
    operations = lazy_operations("tondo.app.replay.operations")


class ReplayMethods(OperationClient):
    """The replay method shared by ``Store`` and ``Remote``."""

    def replay_deployment(
        self,
        deployment: str,
        *,
        since: DurationLike | TimestampLike = "30d",
        until: DurationLike | TimestampLike | None = None,
        version: int | str | None = None,
        project: str | Path | None = None,
        train: bool | None = None,
        threshold: float | None = None,
        top: int | None = None,
        tolerance: float = 0.0,
        segments: str | Sequence[str] = (),
        within: DurationLike | None = None,
        max_changed: int | str | None = None,
        max_decisions: int | str | None = None,
        max_difference: float | None = None,
        allow_worse: bool = False,
        out: str | Path | Sequence[str | Path] = (),
        show_values: bool = False,
    ) -> ReplayReport:
        """Reproduces logged predictions, and compares them with another version or project.

        Nothing is applied or registered. The result's ``verdict`` says whether the limits hold.

        Args:
            deployment: The deployment's name.
            since: The start of the period: a time, or a duration such as ``30d``.
            until: The end of the period. Defaults to now.
            version: A version number or alias to compare with.
            project: The folder of a changed project to compare with, as for ``--with``.
            train: Whether to train the project's model. By default, only if the change needs it.
            threshold: The score from which a decision is "yes". Defaults to 0.5 for probabilities.
            top: The number of items that make up a ranking's decision.
            tolerance: The largest difference that does not count as a change.
            segments: Keys, request fields or features to report on.
            within: The maximum delay between a prediction and its outcome.
            max_changed: The limit on changed predictions: a count, or a share such as ``"5%"``.
            max_decisions: The limit on changed decisions.
            max_difference: The limit on the size of a change.
            allow_worse: Pass even if the candidate is worse on known outcomes.
            out: Report files to write: ``.html``, ``.md`` or ``.json``.
            show_values: Include keys and feature values in Markdown.
        """
        from tondo.app.client.input_files import as_paths
        from tondo.app.replay.service.reports import write_report
        from tondo.app.reports.files import check_report_path

        if not (paths := as_paths(out)) and out not in ((), [], None):
            raise Usage(f"out={out!r} is not a path", "Pass a file name, or a list of them.")
        for path in paths:
            check_report_path(path)
        request: dict[str, Any] = {
            "since": _format_bound(since),
            "until": _format_bound(until),
            "version": version,
            "train": train,
            "threshold": threshold,
            "top": top,
            "tolerance": tolerance,
            "segments": [segments] if isinstance(segments, str) else segments,
            "within": format_duration_arg(within),
            "maxChanged": max_changed,
            "maxDecisions": max_decisions,
            "maxDifference": max_difference,
            "allowWorse": allow_worse,
        }
        warnings: list[Finding] = []
        if project is not None:
            from tondo.app.replay.service.model_summary import summarize_models
            from tondo.app.replay.service.project_data import summarize_data

            if (project := Path(project).expanduser()).is_file():
                raise Usage(f"{project} is a file", "Pass the folder of the whole project.")
            resources, _, warnings = self._load([project])
            request["definitions"] = as_documents(resources)
            request["models"] = [model.model_dump() for model in summarize_models(project)]
            sources = (resource.name for resource in resources if resource.kind == "Source")
            request["data"] = [file.model_dump() for file in summarize_data(project, sources)]
        report = self._run_long_operation(
            operations.replay,
            f"replay {deployment}",
            files={"code": None if train is False else project},
            deployment=deployment,
            request=request,
        )
        if warnings:  # such as a file whose definitions the project does not load
            report["notes"] += map(str, warnings)
        for path in paths:
            write_report(path, report, show_values=show_values)
        return as_result(report, SummarizedReplay)


def _format_bound(value: Any) -> str | None:
    if isinstance(value, str):
        return value
    is_length = isinstance(value, timedelta) or is_duration(value)
    return format_duration_arg(value) if is_length else format_time_arg(value)
