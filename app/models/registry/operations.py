"""Operations to search, compare, label and promote model versions."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from pydantic import Field

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.model_versions import check_family, find_version
from tondo.app.installation.compose import Platform
from tondo.app.models.registry.results import (
    AliasAtTime,
    ComparedModelMetric,
    CompressionResult,
    ExportedModel,
    ImportedModel,
    ListedAliasMove,
    ListedModel,
    ModelDetails,
    ModelDifference,
    ModelLabels,
    ModelLineage,
    ModelPromotion,
    ModelPruningResult,
    ModelSearchHit,
    RebuiltModel,
)
from tondo.app.models.registry.service import versions as models
from tondo.app.models.registry.service.compressing import compress as compress_version
from tondo.app.models.registry.service.differences import measure_difference
from tondo.app.models.registry.service.exchange import export_version, import_file
from tondo.app.models.registry.service.exported_features import FeatureChoice
from tondo.app.models.registry.service.pruning import plan_pruning, prune
from tondo.app.models.registry.service.rebuild import rebuild as rebuild_version
from tondo.app.models.registry.service.versions import search as search_versions
from tondo.app.models.registry.service.versions import version_lineage as lineage_of
from tondo.app.models.runs import RunRequest, TrainingResult, unpack_project
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.app.operations.declaring import NewFile, Page, Scope, file_field, operation
from tondo.app.operations.fields import (
    Accepts,
    Duration,
    Family,
    Names,
    Option,
    Reason,
    Request,
    Time,
    Version,
    doc,
)
from tondo.app.operations.permissions import filter_visible, require_role, require_visible
from tondo.app.operations.project_lookup import projects_by_family
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)
from tondo.app.times import parse_as_of, parse_time
from tondo.features.durations import parse_duration
from tondo.features.system.progress import ProgressCallback
from tondo.training.evaluation_page import Costs
from tondo.training.trainers.estimators.pickled import is_pickle

_API_ACTOR = "the control API"
_PAGE_SIZE = 1_000
"""The page size used when filtering versions by project access."""


class Labels(Request):
    """A request to set labels. A null value removes the label."""

    labels: dict[str, str | None]


class Move(Request):
    """A request to point an alias at a version."""

    version: Annotated[int, Field(ge=1)]
    reason: Reason = ""
    force: Annotated[bool, doc("Promote without the check. Requires a reason.")] = False


class Pruning(Request):
    """Criteria for deleting the packages of old, unused versions."""

    keep: Annotated[int, doc("The number of newest versions to keep in each family.", ge=1)] = 10
    older_than: Annotated[Duration, doc("Only prune versions older than this.")] = "90d"
    dry_run: Annotated[bool, doc("Only report what would be deleted.")] = True


class Compression(Request):
    """A request to compress a model version."""

    max_loss: Annotated[
        float | None, doc("Maximum loss in the primary metric. Default: 0.5% of its value.", ge=0)
    ] = None
    register_it: Annotated[
        bool, doc("Register the selected variant as a new version.", alias="register")
    ] = False


class Import(Request):
    """An external model file to import."""

    file: str = file_field(description="The ID of an uploaded file.")
    code: Annotated[str, Option("--project")] = file_field(
        "", description="The family's project: a folder, or the ID of an uploaded .tar.gz."
    )
    promote: Annotated[bool, doc("Make the version champion if it passes its gates.")] = False
    fill: Annotated[
        str,
        Accepts("text", "str"),
        doc("The value that an ONNX model receives for a missing number."),
        Option(metavar="median|NUMBER"),
    ] = ""
    learned_until: Annotated[
        Time | None,
        doc(
            "The time of the newest training row. The model is compared with the champion only "
            "if it was not trained on the test rows."
        ),
    ] = None
    trust: Annotated[
        Names, doc("Signing keys to trust, besides those in the settings."), Option(metavar="KEY")
    ] = []
    positive_class: Annotated[
        str,
        Accepts("text", "str | int"),
        doc("The class whose probability is returned, if that is ambiguous."),
        Option(metavar="NAME"),
    ] = ""
    classes: Annotated[
        list[str],
        Accepts("texts", "Iterable[str | int]"),
        doc("The family's classes in the model's order, if that is ambiguous."),
    ] = []
    model_output: Annotated[
        str,
        doc("The output to serve, or one per part of the prediction, separated by commas."),
        Option(metavar="NAME,…"),
    ] = ""


@operation(
    "GET", "/models", Role.VIEWER, Scope.CHOSEN, python="search_models(*conditions=condition)"
)
def search(
    platform: Platform,
    who: Identity,
    condition: Annotated[
        list[str] | None,
        Field(max_length=50, description="Filters like `auc>0.7`, `team=eta` or `alias=champion`."),
    ] = None,
    sort: Annotated[
        str, doc("Sort by a metric (best first) or a parameter."), Option(metavar="NAME")
    ] = "",
    after: Annotated[
        str, doc("The last version of the previous page."), Option(metavar="FAMILY:VERSION")
    ] = "",
    limit: Annotated[int, doc("The maximum number of results.", ge=1, le=10_000)] = 50,
) -> list[ModelSearchHit]:
    """Returns the model versions that match all conditions, newest or best first."""
    conditions = condition or ()
    if after:
        require_visible(who, platform, {"reference": after})
    if who.may(Role.VIEWER, ALL_PROJECTS):
        return search_versions(platform, conditions, sort, limit, after)
    family_projects, rows = projects_by_family(platform), list[ModelSearchHit]()
    while len(rows) < limit:
        page = search_versions(platform, conditions, sort, _PAGE_SIZE, after)
        rows += [
            row for row in page if who.may(Role.VIEWER, family_projects.get(row["family"], ""))
        ]
        if len(page) < _PAGE_SIZE:
            break
        after = f"{page[-1]['family']}:{page[-1]['version']}"
    return rows[:limit]


@operation("GET", "/versions", Role.VIEWER, Scope.CHOSEN, python="models(family)")
def versions(platform: Platform, who: Identity, family: Family = "") -> list[ListedModel]:
    """Lists model versions by family and number, optionally for one family."""
    if family:
        require_visible(who, platform, {"family": family})
    family_projects = projects_by_family(platform)
    return filter_visible(
        models.list_versions(platform, family or None),
        who,
        lambda row: family_projects.get(row["family"], ""),
    )


@operation("GET", "/models/{reference}", Role.VIEWER, python="model(reference)")
def show(platform: Platform, reference: Version) -> ModelDetails:
    """Returns the details of the version ``FAMILY[:VERSION|@ALIAS]``.

    A family stands for its champion, or for its latest version if it has none.
    """
    with platform.gallery() as gallery:
        version = find_version(gallery, reference)
        return models.describe(platform, gallery, version)


@operation(
    "GET",
    "/models/{reference}/lineage",
    Role.VIEWER,
    metadata_only=True,
    python="lineage(reference)",
)
def lineage(platform: Platform, reference: Version) -> ModelLineage:
    """Returns a version's inputs and the versions derived from it."""
    with platform.gallery() as gallery:
        return lineage_of(gallery, find_version(gallery, reference))


@operation(
    "GET",
    "/models/{reference}/comparison/{other}",
    Role.VIEWER,
    python="compare_models(reference, other)",
)
def compare(platform: Platform, reference: Version, other: Version) -> list[ComparedModelMetric]:
    """Returns the metrics of two versions side by side."""
    return models.compare_metrics(platform.find_version(reference), platform.find_version(other))


@operation(
    "POST",
    "/models/{reference}/differences/{other}",
    Role.DEVELOPER,
    changes=False,
    python="measure_difference(reference, other)",
)
def difference(
    platform: Platform, reference: Version, other: Version, advance: ProgressCallback
) -> ModelDifference:
    """Compares two versions' primary metric on the newer version's test rows.

    ``low`` and ``high`` bound the 95% interval of the difference. ``mayBeChance`` is true if the
    difference is not significant.
    """
    versions = platform.find_version(reference), platform.find_version(other)
    return measure_difference(platform, *versions, advance)


@operation(
    "PATCH", "/models/{reference}/labels", Role.DEVELOPER, python="_label(reference, labels)"
)
def label(platform: Platform, reference: Version, request: Labels) -> ModelLabels:
    """Sets or removes a version's labels, and returns all of its labels."""
    return models.update_labels(platform, reference, request.labels, _API_ACTOR)


@operation(
    "GET",
    "/families/{family}/aliases",
    Role.VIEWER,
    metadata_only=True,
    python="aliases(family, at)",
)
def aliases(
    platform: Platform,
    family: Family,
    at: Annotated[str, Field(description="Return the alias targets as of this time.")] = "",
) -> list[ListedAliasMove] | list[AliasAtTime]:
    """Returns a family's alias history, or the aliases' targets at a time."""
    with platform.gallery() as gallery:
        check_family(gallery, family)
        moves = gallery.history(family)
    return models.aliases_as_of(moves, parse_time(at)) if at else models.alias_history_rows(moves)


@operation(
    "PUT",
    "/families/{family}/aliases/{alias}",
    Role.OWNER,
    python="_promote(family, alias, version, reason)",
)
def promote(platform: Platform, family: str, alias: str, request: Move) -> ModelPromotion:
    """Checks a version against the one that it replaces, and points an alias at it."""
    reference, reason = f"{family}:{request.version}", request.reason
    return models.move_alias(platform, reference, alias, reason, _API_ACTOR, force=request.force)


@operation("POST", "/models/prune", Role.OPERATOR, noted="Platform", python="prune_models()")
def prune_models(platform: Platform, request: Pruning) -> ModelPruningResult:
    """Deletes the packages of old, unused versions, but retains their metadata."""
    plan = plan_pruning(platform, request.keep, parse_duration(request.older_than))
    result = plan.data()
    if not request.dry_run:
        result["freed"] = prune(platform, plan, _API_ACTOR)
    return result


@operation("GET", "/models/{reference}/report", Role.VIEWER, python="_report(reference)")
def report(
    platform: Platform,
    reference: Version,
    false_alarm: Annotated[float, Field(ge=0, description="Cost of a false positive.")] = 1.0,
    miss: Annotated[float, Field(ge=0, description="Cost of a false negative.")] = 1.0,
) -> Page:
    """Returns a version's evaluation report as HTML."""
    version = platform.find_version(reference)
    return Page(models.render_evaluation_page(platform, version, Costs(false_alarm, miss)))


@operation("POST", "/models/{reference}/rebuild", Role.DEVELOPER, python="rebuild(reference)")
def rebuild(platform: Platform, reference: Version, advance: ProgressCallback) -> RebuiltModel:
    """Retrains a version from its recorded inputs and checks that the package is identical."""
    return rebuild_version(platform, platform.find_version(reference), advance)


@operation(
    "POST",
    "/models/{reference}/compression",
    Role.DEVELOPER,
    python="compress(reference, *, register=register_it)",
)
def compress(
    platform: Platform, reference: Version, request: Compression, advance: ProgressCallback
) -> CompressionResult:
    """Evaluates compressed variants of a version and selects the cheapest acceptable one."""
    version = platform.find_version(reference)
    return compress_version(platform, version, request.max_loss, request.register_it, advance)


@operation(
    "POST",
    "/models/{reference}/export",
    Role.VIEWER,
    changes=False,
    python="_export(reference, out)",
)
@returns_data("export")
def export(
    platform: Platform, reference: Version, advance: ProgressCallback, out: NewFile
) -> ExportedModel:
    """Exports a version as a signed file that another installation can import."""
    advance("export", 0, 0)
    result = export_version(platform, reference, Path(out))
    name_data(platform, result["version"])
    return result


class FeatureExport(Request):
    """A request to export a version with the features of all entities, or of those in a table."""

    keys: str = file_field("", description="The id of an uploaded table of keys.")


@operation(
    "POST",
    "/models/{reference}/export-with-features",
    Role.VIEWER,
    changes=False,
    python="_export_with_features(reference, keys, out)",
)
@returns_data("export")
def export_with_features(
    platform: Platform,
    who: Identity,
    reference: Version,
    request: FeatureExport,
    advance: ProgressCallback,
    out: NewFile,
) -> ExportedModel:
    """Exports a version and its online features as a signed file that predicts on its own."""
    choice = FeatureChoice(who, Path(request.keys) if request.keys else None, advance)
    result = export_version(platform, reference, Path(out), choice)
    name_data(platform, result["version"], "with features")
    for view in result.get("features", ()):
        name_data(platform, f"FeatureView/{view['view']}", f"entities={view['entities']}")
    return result


@operation(
    "POST",
    "/families/{family}/imports",
    Role.DEVELOPER,
    python="_import_model(family, file, *, project=code)",
)
def import_model(
    platform: Platform, who: Identity, family: Family, request: Import, advance: ProgressCallback
) -> TrainingResult | ImportedModel:
    """Evaluates an externally trained model on the family's test rows, and registers it."""
    project, folder = (
        projects_by_family(platform).get(family, ALL_PROJECTS),
        Path(request.code).parent,
    )
    if request.promote:
        require_role(who, Role.OWNER, project)
    if is_pickle(Path(request.file)) and who.name:  # a pickle can run arbitrary code
        authorize_code_upload(platform.settings, who, project)
    code = request.code and unpack_project(
        platform.settings, who, request.code, folder / "project", project
    )
    run_request = RunRequest(
        family,
        {},
        project=code or None,
        promote=request.promote,
        file=Path(request.file),
        fill=request.fill,
        positive_class=request.positive_class,
        classes=tuple(request.classes),
        model_output=request.model_output,
        learned_until=parse_as_of(request.learned_until) if request.learned_until else None,
    )
    return import_file(platform, who, run_request, request.trust, advance)
