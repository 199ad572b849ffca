"""The ``tondo features replay`` and ``tondo features resume`` commands for Kafka sources."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.terminal.output import Output, OutputOption, show_result
from tondo.app.terminal.text import format_count, one_line

SourceArgument = Annotated[str, typer.Argument(help="A source that reads a Kafka topic.")]


app = typer.Typer()


@app.command()
def replay(source: SourceArgument, output: OutputOption = Output.table) -> None:
    """Reprocess a topic's dead letters, and ingest any that are now valid.

    Safe to rerun: each message is ingested at most once.
    """
    result = current_client().replay(source)
    lines = [f"replayed {format_count(result['replayed'], 'dead letter')}; {result['left']:,} left"]
    lines += [
        f"  {rejection['messages']:,}: {one_line(rejection['reason'])}"
        for rejection in result["reasons"]
    ]
    if other_count := result["left"] - sum(
        rejection["messages"] for rejection in result["reasons"]
    ):
        lines.append(f"  {other_count:,}: other reasons")
    show_result(result, output, lambda: "\n".join(lines))


@app.command()
@with_options("resume")
def resume(source: SourceArgument, output: OutputOption = Output.table, **options: Any) -> None:
    """Resume reading a stopped topic.

    Without --from, moves pending invalid messages to the dead-letter table and acknowledges alerts,
    such as for messages lost to retention.
    """
    result = current_client().resume(source, **options)
    show_result(result, output, lambda: "\n".join(result["actions"]) or "nothing to do")
