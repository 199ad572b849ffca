"""The ``tondo tune`` command."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.next_hint import suggest_next_command
from tondo.app.client.session import current_client, parse_pairs
from tondo.app.models.runs.commands.training import (
    FamilyArgument,
    LocalOption,
    TrainingProjectOption,
    format_training_result,
    run_training,
)
from tondo.app.terminal.output import Output, OutputOption, show_result
from tondo.app.terminal.text import align_columns, format_cell, format_count

if TYPE_CHECKING:
    from tondo.training.results import TuningSummary

_MAX_TRIALS_SHOWN = 10


@with_options("Training", without=("family", "first", "last", "sample", "if_new"))
@with_options("Search")
def tune(
    model: FamilyArgument,
    settings: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="K=RANGE",
            help="A parameter's search range, such as 2..8, 0.01..0.3:log or hist,approx. "
            "A single value fixes the parameter. Default: the model's ranges.",
        ),
    ] = None,
    project: TrainingProjectOption = None,
    local: LocalOption = None,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Search hyperparameters, then train and register the best model.

    Trials are compared on the validation rows. Only the best one is tested and registered.
    """
    client = current_client()
    options["settings"] = parse_pairs(settings or (), "--set")
    request = {**client._fields("Training", options), "search": client._fields("Search", options)}
    result = run_training("tune", model, request, project, is_local=local)
    show_result(
        result,
        output,
        lambda: f"{format_tuning_result(result['search'])}\n{format_training_result(result)}",
    )
    suggest_next_command()


def format_tuning_result(search: TuningSummary) -> str:
    """Formats the best trials and a summary of the search."""
    rows = [trial for trial in search["trials"] if trial["state"] == "done"]
    names = list(dict.fromkeys(name for row in rows for name in row["parameters"]))
    header = ["TRIAL", search["metric"].upper(), "NOISE", "ROUNDS", "SECONDS", *names]
    cells = [
        [
            str(row["trial"]),
            *(format_cell(row[name]) for name in ("value", "noise", "rounds")),
            f"{row['seconds']:.1f}",
            *(_format_value(row["parameters"].get(name)) for name in names),
        ]
        for row in rows[:_MAX_TRIALS_SHOWN]
    ]
    return "\n".join(
        [
            *align_columns([header, *cells]),
            "",
            *_summary_lines(search),
            _format_best_trial(search),
            "",
        ]
    )


def _summary_lines(search: TuningSummary) -> list[str]:
    trials = search["trials"]
    states = [trial["state"] for trial in trials]
    counts = [f"{states.count(state)} {state}" for state in dict.fromkeys(states)]
    trial_by_failure = {
        trial["reason"]: trial["trial"] for trial in trials if trial["state"] == "failed"
    }
    lines = [
        f"{format_count(len(trials), 'trial')} in {search['seconds']:.0f} s: {', '.join(counts)}"
    ]
    if reason := next((t["reason"] for t in trials if t["state"] == "done" and t["reason"]), ""):
        lines.append(f"--asha could not judge every trial: {reason}")
    return lines + [
        f"trial {number} failed: {reason}" for reason, number in trial_by_failure.items()
    ]


def _format_best_trial(search: TuningSummary) -> str:
    best_line = f"best trial: {search['best']}"
    tied_trials = [str(number) for number in search["alike"]]
    return (
        f"{best_line}; statistically tied with: {', '.join(tied_trials)}"
        if tied_trials
        else best_line
    )


def _format_value(value: Any) -> str:
    return f"{value:.4g}" if isinstance(value, float) else format_cell(value)
