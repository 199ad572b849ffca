"""The Python API for replaying logged requests."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from tondo.app.client.calls import Client
from tondo.app.client.display import as_result
from tondo.app.client.signatures import with_options_of
from tondo.app.client.summarized import SummarizedReplay
from tondo.app.client.transport import as_documents
from tondo.app.errors import Usage
from tondo.features.findings import Finding

if TYPE_CHECKING:
    from tondo.app.client.methods import ReplayDeploymentOptions
    from tondo.app.serving.replay.results import ReplayReport


class ReplayMethods(Client):
    """The replay method of ``Store``."""

    @with_options_of("_replay_deployment")
    def replay_deployment(
        self,
        deployment: str,
        *,
        project: str | Path | None = None,
        out: str | Path | Sequence[str | Path] = (),
        show_values: bool = False,
        **options: Unpack[ReplayDeploymentOptions],
    ) -> ReplayReport:
        """Reproduces logged predictions, and compares them with another version or project.

        Nothing is applied or registered. The result's ``verdict`` says whether the limits hold.

        Args:
            deployment: The deployment's name.
            project: The folder of a changed project to compare with, as for ``--with``.
            out: Report files to write: ``.html``, ``.md`` or ``.json``.
            show_values: Include keys and feature values in Markdown.
        """
        from tondo.app.client.input_files import as_paths
        from tondo.app.reports.files import check_report_path
        from tondo.app.serving.replay.service.reports import write_report

        if not (paths := as_paths(out)) and out not in ((), [], None):
            raise Usage(f"out={out!r} is not a path", "Pass a file name, or a list of them.")
        for path in paths:
            check_report_path(path)
        request: dict[str, Any] = {}
        warnings: list[Finding] = []
        if project is not None:
            from tondo.app.serving.replay.service.model_summary import summarize_models
            from tondo.app.serving.replay.service.project_data import summarize_data

            if (project := Path(project).expanduser()).is_file():
                raise Usage(f"{project} is a file", "Pass the folder of the whole project.")
            resources, _, warnings = self._load([project])
            request["definitions"] = as_documents(resources)
            request["models"] = [model.model_dump() for model in summarize_models(project)]
            sources = (resource.name for resource in resources if resource.kind == "Source")
            request["data"] = [file.model_dump() for file in summarize_data(project, sources)]
        code = None if options.get("train") is False else project
        report = self._replay_deployment(deployment, code=code, **request, **options)
        if warnings:  # such as a file whose definitions the project does not load
            report["notes"] += map(str, warnings)
        for path in paths:
            write_report(path, report, show_values=show_values)
        return as_result(report, SummarizedReplay)
