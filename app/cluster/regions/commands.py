"""The ``tondo region`` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.command_options import ConfigOption
from tondo.app.client.session import platform, use_config
from tondo.app.terminal.output import Output, OutputOption, show_result
from tondo.app.terminal.progress import progress

if TYPE_CHECKING:
    from tondo.app.cluster.regions.results import RegionStatus

app = typer.Typer(help="Choose the region whose platform may write.", no_args_is_help=True)


@app.command()
def status(config: ConfigOption = None, output: OutputOption = Output.table) -> None:
    """Show which region is the primary, and whether this one may write."""
    from tondo.app.cluster.regions.service import region_status

    use_config(config)
    result = region_status(platform())
    show_result(result, output, lambda: _format_status(result))


@app.command()
def promote(
    lost: Annotated[
        list[str] | None,
        typer.Option(metavar="REGION", help="Do not wait for this data center. Repeatable."),
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Take over from a primary that cannot be fenced.")
    ] = False,
    config: ConfigOption = None,
    output: OutputOption = Output.table,
) -> None:
    """Make this region the primary. Within 35 seconds, no other region can write."""
    from tondo.app.cluster.regions.service import promote as promote_region

    use_config(config)
    with progress("promote") as on_progress:
        result = promote_region(platform(), lost or (), on_progress, force=force)
    show_result(result, output, lambda: _format_status(result))
    if result["problem"]:
        raise typer.Exit(1)


def _format_status(status: RegionStatus) -> str:
    lines = [
        f"this region: {status['region']}",
        f"primary: {status['primary'] or 'none'} (term {status['term']})",
        f"responding: {', '.join(status['responding']) or 'none'}",
    ]
    if status["lost"]:
        lines.append(
            f"declared lost: {', '.join(status['lost'])}. "
            "Once back, run tondo region promote in the primary to wait for it again."
        )
    if status["problem"]:
        return "\n".join([*lines, status["problem"], f"Hint: {status['hint']}"])
    return "\n".join([*lines, f"{status['region']} may write"])
