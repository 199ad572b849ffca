"""The ``list``, ``search`` and ``describe`` commands of ``tondo features``."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import ProjectOption, with_options
from tondo.app.client.session import current_client, load_library, platform
from tondo.app.data.features import format_statistics
from tondo.app.errors import Usage
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    print_note,
    show_list,
    show_result,
)
from tondo.app.terminal.text import format_yaml

if TYPE_CHECKING:
    from tondo.app.data.discovery.results import Description, FeatureMatches, ListedFeature

OffsetOption = Annotated[int, typer.Option(min=0, help="Skip this many results.")]


def register(app: typer.Typer) -> None:
    """Adds the ``list``, ``search`` and ``describe`` commands."""
    app.command("list")(list_features)
    app.command()(search)
    app.command()(describe)


@with_options("_search_features", without=("text",))
def list_features(
    limit: Annotated[int | None, typer.Option(min=1, help="Maximum number of results.")] = None,
    offset: OffsetOption = 0,
    project: ProjectOption = None,
    output: OutputOption = Output.table,
    **filters: Any,
) -> None:
    """List features, optionally filtered by owner, tag, entity or source."""
    empty_message = _empty_message(filters, "No features found.")
    _show_matches(_search_page(project, "", filters, limit, offset), offset, output, empty_message)


@with_options("_search_features")
def search(
    text: Annotated[str, typer.Argument(help="The words to search for.")],
    limit: Annotated[int, typer.Option(min=1, help="Maximum number of results.")] = 100,
    offset: OffsetOption = 0,
    project: ProjectOption = None,
    output: OutputOption = Output.table,
    **filters: Any,
) -> None:
    """Search features by keyword, best matches first.

    A feature matches if its name, tags, owner, description or columns contain all the words.
    """
    page = _search_page(project, text, filters, limit, offset)
    if page["meant"]:
        print_note(f"Nothing matches {text!r}. Did you mean {page['meant']!r}?")
        page = _search_page(project, page["meant"], filters, limit, offset)
    empty_message = _empty_message(filters, f"Nothing matches {text!r}.")
    _show_matches(page, offset, output, empty_message)


def _empty_message(filters: Mapping[str, Any], unfiltered: str) -> str:
    is_filtered = any(value is not None for value in filters.values())
    return "No feature matches these filters." if is_filtered else unfiltered


def describe(
    ref: Annotated[
        str,
        typer.Argument(help="A view, view:feature, service, source, source.column or model."),
    ],
    project: ProjectOption = None,
    output: OutputOption = Output.table,
    code: Annotated[
        bool, typer.Option("--code", help="Also show the stored functions or query.")
    ] = False,
) -> None:
    """Show a definition with its lineage, consumers and statistics."""
    if code and project is not None:
        raise Usage("--code shows only applied code", "Remove --project, or use tondo diff.")
    if project is None:
        data = current_client().describe(ref, code=code)
    else:
        from tondo.app.data.discovery.service.describe import describe as describe_in
        from tondo.app.data.discovery.service.search import index_library

        with index_library(load_library(project)) as discovery:
            data = describe_in(discovery, platform().resolve_reference(ref))
    show_result(data, output, lambda: _format_description(data))


def _format_description(data: Description) -> str:
    """Formats a description as YAML, followed by a statistics table."""
    fields = {name: value for name, value in data.items() if name != "statistics"}
    if not data.get("usersElsewhere"):
        fields.pop("usersElsewhere", None)
    code = data.get("code", ())
    if code:
        fields["code"] = [{k: v for k, v in each.items() if v and k != "source"} for each in code]
    text = format_yaml(fields)
    for each in code:
        for path, source in each["source"].items():
            text += f"\n\n# {each['name']}@{each['digest'][:8]}: {path}\n{source.strip()}"
    return f"{text}\n\n{format_statistics(data['statistics'])}" if "statistics" in data else text


def _search_page(
    project: Path | None,
    text: str,
    filters: Mapping[str, Any],
    limit: int | None,
    offset: int,
) -> FeatureMatches:
    """Returns a page of search results from the applied features or a project's files."""
    if project is None:
        return current_client().search_features(text, **filters, limit=limit, offset=offset)
    from tondo.app.data.discovery.service.index import FeatureFilters
    from tondo.app.data.discovery.service.search import index_library, search_index

    with index_library(load_library(project)) as discovery:
        return search_index(discovery, text, FeatureFilters(**filters), limit, offset)


def _show_matches(page: FeatureMatches, offset: int, output: Output, empty_message: str) -> None:
    columns: Columns[ListedFeature] = {
        "FEATURE": lambda row: row["ref"],
        "TYPE": lambda row: row["dtype"],
        "ENTITY": lambda row: row["entity"],
        "SOURCE": lambda row: row["source"],
        "OWNER": lambda row: row["owner"],
        "MEANING": lambda row: row["expression"],
    }
    rows = page["features"]
    show_list(rows, columns, output, none=empty_message)
    if rows and (rows_left := page["total"] - offset - len(rows)):
        print_note(
            f"{rows_left:,} more not shown: use --offset {offset + len(rows)} or a larger --limit"
        )
