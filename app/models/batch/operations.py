"""Operations that score a batch of rows."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.models.batch.results import BatchPredictionResult
from tondo.app.models.runs import new_run_id
from tondo.app.operations.data_access import DataAccess
from tondo.app.operations.declaring import NewFile, file_field, operation
from tondo.app.operations.fields import Internal, Option, Request, Time, Version, doc
from tondo.app.operations.permissions import require_role
from tondo.app.operations.reading import name_data, returns_data
from tondo.app.operations.requests import FormatField, OutputType, Written, parse_optional_time
from tondo.app.times import parse_time_or_date
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.time_ranges import END, START
from tondo.training.gallery import read_reference

if TYPE_CHECKING:
    from tondo.app.models.batch.service.batch import Batch


class RowsToScore(Request):
    """The rows of a batch prediction."""

    rows: str = file_field("", description="The rows to score. Default: all known entities.")
    table: Annotated[str, doc("A lake table with the rows to score."), Internal()] = ""
    since: Annotated[Time, doc("Score only rows from this time on.", alias="from")] = ""
    until: Annotated[Time, doc("Score only rows before this time.")] = ""
    at: Annotated[
        Time, doc("When to score the entities. Default: now, or the end of older data.")
    ] = ""
    written: FormatField = Written()
    time: Annotated[
        str,
        doc("The rows' time column. A source's table defaults to its event time."),
        Option(metavar="COLUMN"),
    ] = "event_time"
    part: Annotated[
        Literal["", "query", "item"], doc("Return this tower's embeddings instead of predictions.")
    ] = ""
    run: Annotated[str, doc("The ID of this prediction run.")] = ""
    k: Annotated[
        int | None,
        doc(
            "For a model with candidates, how many items to return for each user, each with its "
            "`rank` from 1. Without rows, the default is 10.",
            ge=1,
        ),
        Option("--k -k"),
    ] = None
    allow_stale: Annotated[
        bool, doc("Add predictions to a table even if a source of their features is late.")
    ] = False


class Prediction(RowsToScore):
    """A request for batch predictions as a file."""

    type: OutputType = "parquet"


class TablePrediction(RowsToScore):
    """A request for batch predictions in a lake table."""

    into: Annotated[str, doc("The lake table to add the predictions to.", pattern=r"^lake\.")]


@operation(
    "POST",
    "/models/{reference}/predictions",
    Role.VIEWER,
    changes=False,
    python="_predict_to_file(reference, rows, out)",
)
@returns_data("predict")
def predict_rows(
    platform: Platform,
    who: Identity,
    reference: Version,
    request: Prediction,
    advance: ProgressCallback,
    out: NewFile,
) -> BatchPredictionResult:
    """Writes batch predictions to a file, using point-in-time features."""
    from tondo.app.models.batch.service.predicting import write_file

    batch = _read_batch(platform, who, reference, request)
    result = write_file(platform, batch, Path(out), advance)
    name_data(platform, batch.model.name, f"rows={result['rows']}")
    return result


@operation(
    "POST",
    "/models/{reference}/table-predictions",
    Role.DEVELOPER,
    python="_predict_to_table(reference, rows, into)",
)
def predict_into_table(
    platform: Platform,
    who: Identity,
    reference: Version,
    request: TablePrediction,
    advance: ProgressCallback,
) -> BatchPredictionResult:
    """Adds batch predictions to a lake table, for the rows that it has none for."""
    from tondo.app.models.batch.service.predicting import output_project, write_table

    project = output_project(platform, who.project, read_reference(reference)[0])
    require_role(who, Role.DEVELOPER, project)
    batch = _read_batch(platform, who, reference, request)
    return write_table(platform, batch, request.into, project, advance)


def _read_batch(platform: Platform, who: Identity, reference: str, request: RowsToScore) -> Batch:
    from tondo.app.models.batch.service.batch import Batch
    from tondo.app.models.batch.service.entities import Entities, select_entities
    from tondo.app.models.batch.service.models import find_batch_model, versions_of
    from tondo.app.models.batch.service.predicting import output_project, readable_table

    _check_options(request)
    model = find_batch_model(platform, reference)
    DataAccess(platform, who).require_versions(versions_of(model))
    rows: Path | str | Entities = Path(request.rows)
    if request.table:
        project = output_project(platform, who.project, model.family)
        rows = readable_table(platform, who, project, request.table)
    elif not request.rows:
        rows = select_entities(platform, who, model, parse_optional_time(request.at))
    since = parse_time_or_date(request.since) if request.since else START
    until = parse_time_or_date(request.until) if request.until else END
    if since >= until:
        raise BadInput("--from must be before --until", "For one day, set --until to the next day.")
    return Batch(
        model,
        rows,
        request.run or new_run_id(model.family),
        request.time,
        (since, until),
        format=request.written.format,
        part=request.part,
        k=request.k,
        is_pinned=isinstance(read_reference(reference)[1], int),
        refuses_stale=isinstance(request, TablePrediction) and not request.allow_stale,
    )


def _check_options(request: RowsToScore) -> None:
    if request.rows and request.table:
        raise BadInput("the request has both rows and a table", "Remove one.")
    if not (request.rows or request.table):
        if request.since or request.until:
            raise BadInput(
                "--from and --until select input rows, but there are none",
                "Add --spine, or score all entities at one time with --at.",
            )
    elif request.at:
        raise BadInput(
            "--at does not apply to input rows, which have their own timestamps",
            f"Remove --at, and put the time in the rows' column {request.time!r}.",
        )
