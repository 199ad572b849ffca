"""The ``tondo predict`` and ``tondo explain`` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import orjson
import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.errors import Usage
from tondo.app.installation.entry_point import fast_command_imports
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result
from tondo.app.terminal.text import align_columns, format_json, format_short_time

if TYPE_CHECKING:
    from tondo.app.serving.deployments.results import PredictionExplanation

_MAX_VALUE_WIDTH = 60


def predict(
    model: Annotated[str, typer.Argument(help="The name under which the model is served.")],
    body: Annotated[
        str, typer.Option("--json", metavar="JSON", help='{"entities": {…}, "request": {…}}')
    ] = "",
    example: Annotated[
        bool, typer.Option("--example", help="Send a sample row from the training data.")
    ] = False,
    k: Annotated[
        int | None, typer.Option("--k", "-k", min=1, help="The number of items to recommend.")
    ] = None,
    explain: Annotated[
        bool, typer.Option("--explain", help="Show where each feature came from.")
    ] = False,
    output: OutputOption = Output.json,
) -> None:
    """Send one request to the prediction service."""
    if example == bool(body):
        raise Usage("expected exactly one request", "Pass either --example or --json.")
    with fast_command_imports():
        client = current_client()
        if example:
            sample = client.example(model)
            print_note(sample["predict"])
            request = sample["request"]
        else:
            request = _parse_json(body)
        if k is not None and isinstance(request, dict):
            request["k"] = k
        response = client.predict_raw(model, request, explain=explain)
    show_result(response, output, lambda: format_json(response))


@with_options("explain")
def explain(
    request_id: Annotated[
        str,
        typer.Argument(help="The prediction's request_id. Append /N to select row N (zero-based)."),
    ],
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Show how each feature contributed to a served prediction.

    The base value plus all feature contributions equals the score.
    """

    explanation = current_client().explain(request_id, **options)
    show_result(explanation, output, lambda: _format_explanation(explanation))


def _format_explanation(explanation: PredictionExplanation) -> str:
    """Formats the score and one line per feature, most important first."""
    name = f"{explanation['answer']} {explanation['part']}".strip()
    unit = f" ({explanation['unit']} {explanation['total']:+.4f})" if explanation["unit"] else ""
    item = "".join(f" for {key} {value!r}" for key, value in explanation.get("item", {}).items())
    rows = [[f"{explanation['base']:+.4f}", "base", ""]]
    rows += [
        [f"{row['contribution']:+.4f}", row["feature"], _format_value(row["value"])]
        for row in explanation["contributions"]
    ]
    error = f"Estimated by sampling, with a standard error of up to {explanation['error']:.2g}."
    return "\n".join(
        [
            f"{explanation['model']}{item} at {format_short_time(explanation['at'])}: "
            f"{name} {explanation['score']:.4f}{unit}",
            "",
            *align_columns([["ADDS", "FEATURE", "VALUE"], *rows]),
            *(["", error] if explanation["error"] else []),
        ]
    )


def _format_value(value: Any) -> str:
    text = "missing" if value is None else f"{value:g}" if isinstance(value, float) else str(value)
    return text if len(text) <= _MAX_VALUE_WIDTH else f"{text[:_MAX_VALUE_WIDTH]}…"


def _parse_json(text: str) -> Any:
    try:
        return orjson.loads(text)
    except orjson.JSONDecodeError as error:
        raise Usage(
            f"--json is not valid JSON: {error}", 'Example: \'{"entities": {"carrier": "UA"}}\'.'
        ) from None
