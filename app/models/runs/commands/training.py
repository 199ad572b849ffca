"""The ``tondo train`` command."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.next_hint import suggest_next_command
from tondo.app.client.session import current_client, parse_pairs
from tondo.app.installation.cluster import in_ray_job
from tondo.app.models.runs.service.run_text import format_outcome
from tondo.app.terminal.findings import format_findings, print_findings
from tondo.app.terminal.output import Output, OutputOption, print_note, prompt_yes_no, show_result
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import format_cell
from tondo.features.findings.results import read_findings
from tondo.training.definition.metric_names import parse_top_k

if TYPE_CHECKING:
    from tondo.app.models.runs.results import FinishedRun, TrainingResult


FamilyArgument = Annotated[str, typer.Argument(help="A model family, e.g. flights.arrival_delay.")]
TrainingProjectOption = Annotated[
    Path | None, typer.Option("--project", help="Project directory. Default: the one applied.")
]
LocalOption = Annotated[
    bool | None,
    typer.Option(
        "--local/--job",
        help="Train in this process, or as a Ray job. The default depends on the data size.",
        show_default=False,
    ),
]


@with_options("Training", without=("family",))
def train(
    model: FamilyArgument,
    settings: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="K=V", help="A training parameter; may be repeated."),
    ] = None,
    project: TrainingProjectOption = None,
    local: LocalOption = None,
    run_id: Annotated[str, typer.Option("--run-id", hidden=True, help="The run ID.")] = "",
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Train a model and register a new version.

    A step's cached output is reused if its code, data, parameters and environment are unchanged.
    """
    options |= {"settings": parse_pairs(settings or (), "--set"), "run": run_id}
    request = current_client()._fields("Training", options)
    run = run_training("train", model, request, project, is_local=local)
    show_result(run, output, lambda: format_training_result(run))
    suggest_next_command()


def run_training(
    verb: str,
    model: str,
    request: Mapping[str, Any],
    project: Path | None,
    *,
    is_local: bool | None,
) -> FinishedRun:
    """Trains a model and shows progress. Ctrl-C cancels the run."""
    client = current_client()
    client._warn_if_code_differs(model, project)
    print_findings()
    if is_local is None:
        transport = client._transport
        is_local = transport.is_local and in_ray_job()
        if not is_local and (reason := transport.local_training_reason(model, request, project)):
            is_local = True
            print_note(
                f"training in this process because {reason} (use --job to train on the cluster)"
            )
    with progress(f"{verb} {model}", in_logs=True) as on_progress:
        run = client._run_to_completion(
            model, request, project, on_progress, is_local=is_local, on_interrupt=_cancel_or_detach
        )
    for view in run.get("toMaterialize", ()):
        print_note(f"{view} is not in the online store yet. Run: tondo features materialize {view}")
    return run


def _cancel_or_detach(run_id: str) -> None:
    """Cancels the run, after asking for confirmation if a terminal is attached."""
    with suppress(KeyboardInterrupt):  # a second Ctrl-C means yes
        is_terminal = sys.stdin.isatty() and sys.stderr.isatty()
        if is_terminal and not prompt_yes_no(f"\nCancel run {run_id}?"):
            print_note(
                f"The run continues in the background. Follow it: tondo runs follow {run_id}"
            )
            return
    print_note("cancelling the run")
    run = current_client().cancel_run(run_id)
    print_note(f"{run_id}: {run['phase'].lower()}: {run['message']}")


def format_training_result(done: TrainingResult | FinishedRun) -> str:
    """Formats a run's result: the version, metric and gate decision."""
    if "promotable" not in done:  # a backtest, a check, or a run with nothing to do
        return done["why"]
    lines = [*format_outcome(done), *_format_ranking_metrics(done), *done.get("notes", ())]
    lines += [f"cached steps: {', '.join(done['cached'])}"] if done["cached"] else []
    lines += format_findings(read_findings(done))
    lines += [f"left out: {format_omitted_features(done['leftOut'])}"] if done["leftOut"] else []
    lines += [f"{service}: {format_cell(value)}" for service, value in done["baselines"].items()]
    lines += ["promoted to champion"] if done["promoted"] else []
    lines += [f"no plot: {done['noPlot']}"] if done["noPlot"] else []
    lines += [f"report: {done['report']}"] if done["report"] else []
    lines += [f"evaluation: {done['page']}"] if done["page"] else []
    return "\n".join(lines)


def _format_ranking_metrics(done: TrainingResult | FinishedRun) -> list[str]:
    """Formats a ranking's metrics, each next to that of the popularity baseline."""
    popularity = done.get("popularity", {})
    return [
        f"{name} {format_cell(value)}"
        + (f" (by popularity: {format_cell(popularity[name])})" if name in popularity else "")
        for name, value in done.get("metrics", {}).items()
        if name in popularity or parse_top_k(name)
    ]


def format_omitted_features(features: Sequence[str]) -> str:
    """Formats the features that a model omits, with the reason."""
    omitted_types = (
        "timestamps, maps, lists of strings, and high-cardinality or all-null strings; "
        "for a map, set map_keys=; for a list, select an item with [0]"
    )
    return f"{', '.join(features)} ({omitted_types})"
