"""The ``tondo models predict`` command."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.terminal.output import Output, OutputOption, show_result


@with_options("_predict_to_file")
def predict(
    reference: Annotated[
        str, typer.Argument(metavar="FAMILY[:VERSION|@ALIAS]", help="A model version, or a chain.")
    ],
    out: Annotated[
        str, typer.Option(metavar="FILE|lake.TABLE", help="Where to write the predictions.")
    ],
    spine: Annotated[
        str | None,
        typer.Option(
            metavar="FILE|lake.TABLE",
            help="Input rows with keys, request fields and timestamps. Default: all known "
            "entities.",
        ),
    ] = None,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Run batch prediction with point-in-time features.

    A table gets only the rows that it has no prediction for, so a retry changes nothing.
    """
    result = current_client().write_predictions(reference, spine, out, **options)
    version = result["family"] + (f":{result['version']}" if result["version"] else "")
    target = result["out"] if out.startswith("lake.") else out  # a table's name may have a prefix
    text = f"{result['rows']:,} rows scored by {version}, saved to {target} (run {result['run']})"
    show_result(result, output, lambda: text)
