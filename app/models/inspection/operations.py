"""Operations that read a version's evaluation and test rows, and that compare runs."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

from pydantic import Field

from tondo.app.access.roles import Identity, Role
from tondo.app.installation.compose import Platform
from tondo.app.models.inspection.results import ComparedRuns, VersionEvaluation, WrittenTestRows
from tondo.app.models.inspection.service import tables
from tondo.app.models.inspection.service.comparing import compare_holdouts
from tondo.app.models.inspection.service.custom_metric import load_custom_metric
from tondo.app.models.inspection.service.evaluations import describe_evaluation
from tondo.app.models.inspection.service.holdout import load_holdout
from tondo.app.operations.declaring import NewFile, Scope, check_caller, operation
from tondo.app.operations.fields import (
    Request,
    doc,
)
from tondo.app.operations.reading import name_data, returns_data
from tondo.app.operations.requests import OutputType
from tondo.features.offline.outputs import write_tables
from tondo.features.system.progress import ProgressCallback


class HoldoutRequest(Request):
    """A request for the predictions, explanations or inputs of a version's test rows."""

    content: Literal["predictions", "explanations", "inputs"] = "predictions"
    limit: Annotated[int, Field(ge=1, description="The number of rows to explain.")] = 200
    held_out: Annotated[bool, doc("Return the held-out model's inputs.")] = False
    type: OutputType = "parquet"


class OtherVersions(Request):
    """The versions to compare with the one in the path."""

    others: Annotated[list[str], Field(max_length=49)]


@operation("GET", "/models/{reference}/evaluation", Role.VIEWER, python="_evaluation(reference)")
def evaluation(platform: Platform, reference: str) -> VersionEvaluation:
    """Returns a version's feature importances, and its test metrics by segment."""
    return describe_evaluation(platform, platform.find_version(reference))


@operation(
    "POST",
    "/models/{reference}/test-rows",
    Role.DEVELOPER,
    changes=False,
    python="_write_test_rows(reference, out)",
)
@returns_data("export")
def write_test_rows(
    platform: Platform,
    who: Identity,
    reference: str,
    request: HoldoutRequest,
    advance: ProgressCallback,
    out: NewFile,
) -> WrittenTestRows:
    """Writes the predictions, explanations or model inputs of a version's test rows to a file."""
    advance(request.content, 0, 0)
    version, unit = platform.find_version(reference), ""
    holdout = load_holdout(platform, who, version)
    if request.content == "predictions":
        table = tables.tabulate_predictions(holdout)
    elif request.content == "explanations":
        table, unit = tables.tabulate_explanations(holdout, request.limit)
    else:
        package = holdout.package if request.held_out else holdout.registered
        table = tables.tabulate_inputs(package, holdout.rows)
    write_tables(Path(out), [table])
    what = f"test {request.content}, rows={table.num_rows}"
    name_data(platform, version.name, what, (each.view.name for each in holdout.package.plan.views))
    if holdout.training_set:
        name_data(platform, f"TrainingSet/{holdout.training_set.id}", what)
    return {"version": version.name, "rows": table.num_rows, "unit": unit, "out": out}


@operation(
    "POST",
    "/models/{reference}/differences",
    Role.DEVELOPER,
    changes=False,
    python="_compare_runs(reference, others)",
)
def compare_runs(
    platform: Platform,
    who: Identity,
    reference: str,
    request: OtherVersions,
    advance: ProgressCallback,
) -> ComparedRuns:
    """Compares several versions with one, on the test rows that all of them share."""
    for other in request.others:
        check_caller(platform, who, Role.DEVELOPER, Scope.EVERYWHERE, {"reference": other})
    advance("score test rows", 0, 0)
    versions = [platform.find_version(each) for each in (reference, *request.others)]
    holdouts = [load_holdout(platform, who, version) for version in versions]
    metric = load_custom_metric(platform, versions[0])
    return {"runs": compare_holdouts(holdouts, platform.home.training_sets, metric)}
