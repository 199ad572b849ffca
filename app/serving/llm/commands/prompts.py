"""The ``tondo llm prompts``, ``tondo llm evaluate`` and ``tondo llm batch`` commands."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client, platform
from tondo.app.errors import AppError, Usage
from tondo.app.serving.deployments import format_undo
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    echo,
    print_note,
    show_list,
    show_result,
)
from tondo.app.terminal.text import format_yaml

if TYPE_CHECKING:
    from tondo.app.serving.llm.results.prompts import (
        ListedPrompt,
        PromptCaseResult,
        PromptEvaluation,
    )
    from tondo.app.serving.llm.service.evaluation import VersionScore
    from tondo.genai_gateway.prompts.template import PromptTemplate

    class _VersionCaseResult(PromptCaseResult):
        version: str


_MAX_DISPLAY_ROWS = 20
prompts = typer.Typer(help="Manage stored prompts and their versions.", no_args_is_help=True)
PromptArgument = Annotated[str, typer.Argument(help="NAME or NAME@VERSION", metavar="PROMPT")]
NameArgument = Annotated[str, typer.Argument(help="NAME, or PROJECT/NAME.")]


def register(app: typer.Typer) -> None:
    """Registers the ``prompts``, ``evaluate`` and ``batch`` commands under ``tondo llm``."""
    app.add_typer(prompts, name="prompts")
    app.command()(evaluate)
    app.command()(batch)


@prompts.command()
@with_options("add_prompt")
def add(
    name: NameArgument,
    file: Annotated[Path, typer.Argument(help="A YAML or JSON file that defines the prompt.")],
    **options: Any,
) -> None:
    """Store a prompt as a new version, unless its content is unchanged.

    Only the first version gets callers without being promoted.
    """
    from tondo.app.serving.llm.service.prompt_files import read_prompt

    client = current_client()
    stored = client.add_prompt(name, read_prompt(file), **options)
    echo(f"{stored} is stored")
    name, _, version = stored.partition("@")
    if (served := client.prompt(name)["version"]) != int(version):
        print_note(f"Callers get version {served} until: tondo llm prompts promote {stored}")


@prompts.command()
@with_options("promote_prompt")
def promote(
    prompt: Annotated[str, typer.Argument(help="NAME@VERSION", metavar="PROMPT")], **options: Any
) -> None:
    """Label a prompt version. Requests use the version labeled production by default.

    The version must not break the callers of the one that has the label now, or score worse on
    the same cases.
    """
    result = current_client().promote_prompt(prompt, **options)
    echo(f"assigned label {options['label']} to {prompt}")
    for problem in result.get("forced", ()):
        print_note(f"Forced: {problem}")
    for note in result.get("notes", ()):
        print_note(f"Note: {note}")


@prompts.command()
@with_options("undo_prompt")
def undo(name: NameArgument, output: OutputOption = Output.table, **options: Any) -> None:
    """Return a prompt to its previous version.

    Repeating an undo changes nothing. To go further back, name a version.
    """
    result = current_client().undo_prompt(name, **options)
    show_result(result, output, lambda: format_undo(name, result))


@prompts.command("list")
def list_prompts(output: OutputOption = Output.table) -> None:
    """List stored prompts with their latest version and evaluation score."""
    rows = current_client().prompts()
    columns: Columns[ListedPrompt] = {
        "NAME": lambda row: row["name"],
        "VERSION": lambda row: row["version"],
        "MODEL": lambda row: row["model"],
        "VARIABLES": lambda row: row["variables"],
        "SCORE": lambda row: row["score"],
        "LABELS": lambda row: ", ".join(f"{name} {n}" for name, n in row["labels"].items()),
    }
    empty_message = "No prompts found. Add one with: tondo llm prompts add NAME FILE"
    show_list(rows, columns, output, none=empty_message)


@prompts.command()
def show(prompt: PromptArgument, output: OutputOption = Output.table) -> None:
    """Show the content of a prompt version."""
    data = current_client().prompt(prompt)
    show_result(data, output, lambda: format_yaml(data))


def evaluate(
    versions: Annotated[list[str], typer.Argument(help="Prompts to score, as NAME[@VERSION].")],
    cases: Annotated[
        Path, typer.Option(help="A JSON Lines or YAML file of test cases (variables, expected).")
    ],
    grader: Annotated[
        str, typer.Option(help="The grader: exact, regex, schema or judge.")
    ] = "exact",
    schema: Annotated[
        Path | None, typer.Option(help="The JSON schema file for --grader schema.")
    ] = None,
    judge: Annotated[str, typer.Option(help="The model to use with --grader judge.")] = "",
    rubric: Annotated[str, typer.Option(help="Grading criteria for the judge model.")] = "",
    model: Annotated[
        list[str] | None,
        typer.Option(help="Override the prompt's model. Repeat to compare models."),
    ] = None,
    gate: Annotated[
        bool, typer.Option("--gate", help="Fail if a version scores worse than its baseline.")
    ] = False,
    output: OutputOption = Output.table,
) -> None:
    """Score prompt versions or models on the same cases, and show the worst responses."""
    import asyncio

    from tondo.app.installation.audit_log.record import audit_attempt
    from tondo.app.serving.llm.service.assembly import open_run_store
    from tondo.app.serving.llm.service.evaluation import (
        GRADER_NAMES,
        GraderConfig,
        read_cases,
        score_versions,
    )
    from tondo.app.serving.llm.service.gateway_client import LlmClient, gateway_url_and_key
    from tondo.app.serving.llm.service.prompt_files import read_schema

    if grader not in GRADER_NAMES:
        raise Usage(f"unknown grader {grader!r}", f"Choose from {', '.join(GRADER_NAMES)}.")
    for option, value, required_grader in (
        ("--schema", schema, "schema"),
        ("--judge", judge, "judge"),
        ("--rubric", rubric, "judge"),
    ):
        if value and grader != required_grader:
            print_note(f"warning: {option} has no effect without --grader {required_grader}")
    grader_config = GraderConfig(grader, read_schema(schema) if schema else None, judge, rubric)
    templates = [_load_template(version) for version in versions]
    test_cases = read_cases(cases, grader_config, templates)

    async def run_evaluation() -> list[VersionScore]:
        async with LlmClient(*gateway_url_and_key(platform())) as client:
            now, run_store = platform().clock.now(), open_run_store(platform())
            return await score_versions(
                templates, test_cases, grader_config, client, run_store, now, model or ()
            )

    with ExitStack() as audit_stack:  # audited because the stored scores gate later versions
        for template in templates:
            audit_stack.enter_context(
                audit_attempt(platform(), "Prompt", template.label, "evaluate")
            )
        scores = asyncio.run(run_evaluation())
    rows = [_evaluation_row(score, test_cases) for score in scores]
    _show_scores(rows, output)
    regressions = [row["version"] for row in rows if row["verdict"] == "worse"]
    if gate and regressions:
        raise AppError(
            f"prompt versions scored worse than before: {', '.join(regressions)}",
            "Keep the previous version.",
        )


def _show_scores(rows: list[PromptEvaluation], output: Output) -> None:
    columns: Columns[PromptEvaluation] = {
        "VERSION": lambda row: row["version"],
        "MODEL": lambda row: row["model"],
        "SCORE": lambda row: row["score"],
        "95 %": lambda row: f"{row['low']:.3f} to {row['high']:.3f}",
        "CASES": lambda row: row["cases"],
        "AGAINST": lambda row: row["against"],
        "VERDICT": lambda row: row["verdict"],
    }
    show_list(rows, columns, output, none="")
    if output is Output.table:
        _show_worst_responses(rows)


def batch(
    file: Annotated[Path, typer.Argument(help="The input file or folder.")],
    out: Annotated[Path, typer.Argument(help="A new folder for the Parquet output.")],
    prompt: Annotated[
        str, typer.Option(help="The prompt to render for each row, as NAME[@VERSION].")
    ] = "",
    model: Annotated[str, typer.Option(help="The model to use.")] = "",
    column: Annotated[str, typer.Option(help="The input column, if --prompt is not used.")] = "",
    embed: Annotated[
        bool, typer.Option("--embed", help="Compute the column's embeddings.")
    ] = False,
    workers: Annotated[
        int, typer.Option(min=1, help="Number of workers; each sends --at-once requests.")
    ] = 2,
    at_once: Annotated[int, typer.Option(min=1, help="Concurrent requests per worker.")] = 8,
) -> None:
    """Run a model on every row of a file with Ray Data. Policies and budgets apply.

    To resume an interrupted batch, run the same command again.
    """
    from tondo.app.installation.cluster import connect
    from tondo.app.installation.other_nodes import nodes_without_home
    from tondo.app.serving.llm.service.batch import (
        FINISH_COLUMN,
        RowRequest,
        count_incomplete_answers,
        run_llm_batch,
    )
    from tondo.app.serving.llm.service.gateway_client import gateway_url_and_key

    if bool(prompt) == bool(model and column):
        raise Usage(
            "either a prompt, or both a model and a column, must be specified",
            "Set --prompt, or --model and --column.",
        )
    if embed and prompt:
        raise Usage("--embed cannot be used with --prompt", "Set --model and --column.")
    template = (_adapter_template(prompt) or _load_template(prompt)) if prompt else None
    request = RowRequest(model=model, column=column, embeds=embed)
    if template:
        request = RowRequest(
            template.name, str(template.version), model, variables=template.input_names
        )
    address, cluster = gateway_url_and_key(platform()), platform().cluster()
    assert cluster is not None
    connect(cluster)
    run_locally = bool(nodes_without_home(platform().home))  # the other nodes cannot read the file
    row_count, failed_count = run_llm_batch(
        file, out, request, address, workers, at_once, here=run_locally
    )
    echo(f"wrote {row_count} rows to {out}, {failed_count} of them with an error")
    if row_count and failed_count == row_count:
        raise AppError("all rows failed", f"See the 'error' column in {out}.")
    if row_count and not request.embeds and (cut_count := count_incomplete_answers(out)):
        print_note(
            f"Warning: {cut_count} of the answers were cut off. See the column {FINISH_COLUMN}."
        )


def _adapter_template(name: str) -> PromptTemplate | None:
    """Returns the template of a fine-tuned model, unless a stored prompt hides it."""
    from tondo.app.serving.llm.service.assembly import open_prompt_store, open_route_table

    template = open_route_table(platform()).prompt(name, None)
    return None if open_prompt_store(platform()).has(name, None) else template


def _load_template(reference: str) -> PromptTemplate:
    from tondo.app.errors import usage
    from tondo.app.operations import declaring
    from tondo.app.serving.llm.operations import resolve_prompt

    with usage():
        return resolve_prompt(platform(), declaring.local_identity(), reference)


def _show_worst_responses(rows: Sequence[PromptEvaluation]) -> None:
    """Prints the lowest-scoring responses and the grader's reasons."""
    results: list[_VersionCaseResult] = [
        {"version": row["version"], **result} for row in rows for result in row["answers"]
    ]
    worst_cases = sorted(
        (case for case in results if case["score"] < 1), key=lambda case: case["score"]
    )
    if not worst_cases:
        return
    echo("")
    columns: Columns[_VersionCaseResult] = {
        "VERSION": lambda row: row["version"],
        "CASE": lambda row: ", ".join(f"{n}={value}" for n, value in row["variables"].items()),
        "ANSWER": lambda row: row["answer"],
        "SCORE": lambda row: row["score"],
        "REASON": lambda row: row["reason"],
    }
    show_list(worst_cases[:_MAX_DISPLAY_ROWS], columns, Output.table, none="")
    if len(worst_cases) > _MAX_DISPLAY_ROWS or len(results) > len(worst_cases):
        print_note(f"Use -o json to see all {len(results)} responses.")


def _evaluation_row(result: VersionScore, cases: Sequence[Mapping[str, Any]]) -> PromptEvaluation:
    run, baseline, comparison = result.run, result.against, result.comparison
    low, high = run.interval
    return {
        "version": run.label,
        "score": run.mean,
        "low": low,
        "high": high,
        "failed": run.failed,
        "cases": len(run.scores),
        "model": run.model,
        "against": baseline.label if baseline else None,
        "difference": comparison.difference if comparison else None,
        "verdict": comparison.verdict if comparison else None,
        "answers": [
            {
                "variables": case["variables"],
                "expected": case.get("expected"),
                "answer": response.answer,
                "score": response.grade.score,
                "reason": response.grade.reason,
                "failed": response.failed,
            }
            for case, response in zip(cases, result.answers, strict=True)
        ],
    }
