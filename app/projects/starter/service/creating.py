"""Creates a project for ``tondo init`` and ``tondo.init``, from tables or from a template."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.rollback import undone_on_error
from tondo.app.projects.starter.service.templates import create_project, project_name
from tondo.features.durations import parse_duration

if TYPE_CHECKING:
    from tondo.training.drafting.read.table_files import TablePaths
    from tondo.training.drafting.write.report import DraftReport


def init_project(
    folder: Path,
    data: TablePaths,
    options: Mapping[str, Any],
    *,
    written: Mapping[str, Any],
    template: str,
    now: datetime,
    ask: Callable[[str, Sequence[str]], str],
) -> DraftReport | None:
    """Writes a project into an empty folder. Returns the report, or None for a template.

    ``options`` are fields of ``InitArguments``, with durations as strings.
    """
    options = {name: value for name, value in options.items() if value}
    if not data:
        if options:
            raise BadInput("no training data specified", "Pass your files with --data.")
        with undone_on_error(folder):
            create_project(folder, template, now)
        return None
    from tondo.app.projects.starter.service.from_tables import create_from_tables
    from tondo.features.reading.format import Format

    if "horizon" in options:
        options["horizon"] = parse_duration(options["horizon"])
    if "ahead" in options:
        *shortest, options["ahead"] = sorted(map(parse_duration, options["ahead"].split("..", 1)))
        options["shortest"] = min(shortest, default=0)
    options |= {"format": Format(**written), "ask": ask}
    predict = options.pop("predict", "")
    return create_from_tables(folder, project_name(folder), data, predict, **options)
