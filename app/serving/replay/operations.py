"""The operation that replays a deployment's logged requests."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

from pydantic import Field

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.specs import parse_version_reference
from tondo.app.data.features import logged_version_filter
from tondo.app.errors import NotFound, Usage, usage
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.operations.data_access import DataAccess
from tondo.app.operations.declaring import file_field, operation
from tondo.app.operations.fields import (
    Duration,
    Internal,
    Names,
    Option,
    Request,
    TimeOrLookback,
    doc,
)
from tondo.app.operations.permissions import require_visible
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)
from tondo.app.serving.replay.results import ReplayReport
from tondo.app.serving.replay.service.model_summary import ModelFileSummary
from tondo.app.serving.replay.service.project_data import DataFileSummary
from tondo.features.durations import parse_duration
from tondo.features.system.progress import ProgressCallback

_COMPARISON_FIELDS = (
    "threshold",
    "top",
    "tolerance",
    "segments",
    "within",
    "max_changed",
    "max_decisions",
    "max_difference",
    "allow_worse",
)


class Replay(Request):
    """A request to replay a period.

    A project is sent as its resources in ``definitions``, digests of its ``models`` and
    ``data``, and its ``code``, which is unpacked only to train a candidate.
    """

    since: Annotated[TimeOrLookback, doc("The start: a time, or a duration such as `7d`.")] = "30d"
    until: Annotated[TimeOrLookback | None, doc("The end of the period. Default: now.")] = None
    version: Annotated[
        int | str | None, doc("Compare with this version or alias."), Option(metavar="N")
    ] = None
    definitions: Annotated[list[Any], Field(max_length=20_000), Internal()] = []
    models: Annotated[list[ModelFileSummary], Internal()] = []
    data: Annotated[list[DataFileSummary], Internal()] = []
    code: Annotated[str, Internal()] = file_field("", description="The id of an uploaded project.")
    train: Annotated[
        bool | None, doc("Train the project's model. Default: if the change needs it.")
    ] = None
    threshold: Annotated[
        float | None, doc("The score from which a decision is yes. Default: 0.5 for probabilities.")
    ] = None
    top: Annotated[int | None, doc("The number of items in a ranking's decision. Default: 3.")] = (
        None
    )
    tolerance: Annotated[float, doc("Ignore differences up to this size.")] = 0.0
    segments: Annotated[
        Names, doc("Report by these keys, fields or features."), Option("--segment", "NAME")
    ] = []
    within: Annotated[Duration | None, doc("The maximum delay from prediction to outcome.")] = None
    max_changed: Annotated[
        int | str | None,
        doc("Fail if more predictions change, such as 0 or 5%."),
        Option(metavar="LIMIT"),
    ] = None
    max_decisions: Annotated[
        int | str | None, doc("Fail if more decisions change."), Option(metavar="LIMIT")
    ] = None
    max_difference: Annotated[float | None, doc("Fail if any prediction changes by more.")] = None
    allow_worse: Annotated[bool, doc("Pass even if known outcomes get worse.")] = False


@operation(
    "POST",
    "/deployments/{deployment}/replay",
    Role.VIEWER,
    changes=False,
    python="_replay_deployment(deployment)",
)
@returns_data("replay")
def replay(
    platform: Platform, who: Identity, deployment: str, request: Replay, advance: ProgressCallback
) -> ReplayReport:
    """Reproduces logged predictions, and compares them with another version or project."""
    # Servers import every operation, but only a worker needs the engine.
    from tondo.app.serving.replay.policy import Limits, parse_limit
    from tondo.app.serving.replay.service.candidate import Candidate, version_candidate
    from tondo.app.serving.replay.service.log_scan import parse_period
    from tondo.app.serving.replay.service.project_candidate import ProjectChange, ProjectComparison
    from tondo.app.serving.replay.service.replaying import ReplayOptions, run_replay
    from tondo.app.serving.replay.service.traffic import Traffic
    from tondo.training.comparison.batch import ComparisonSettings

    _check_options(request)
    max_changed, max_decisions = (
        None if limit is None else parse_limit(str(limit))
        for limit in (request.max_changed, request.max_decisions)
    )
    with usage():
        options = ReplayOptions(
            parse_period(request.since, request.until, platform.clock.now()),
            ComparisonSettings(
                segments=request.segments,
                threshold=request.threshold,
                top=request.top,
                tolerance=request.tolerance,
            ),
            Limits(max_changed, max_decisions, request.max_difference, request.allow_worse),
            None if request.within is None else parse_duration(request.within),
        )
    traffic = Traffic(platform, deployment, who)
    require_visible(who, platform, {"family": traffic.spec.family})
    _check_features_readable(platform, who, traffic.spec.family, traffic.version, request.version)
    name_data(platform, traffic.spec.family, "prediction log")
    version = project = None
    if request.version is not None:
        reference = parse_version_reference(request.version)
        version = version_candidate(platform, traffic.spec.family, reference, traffic.spec.part)
    elif request.definitions:
        change = ProjectChange(
            request.definitions, request.models, request.code, request.train, request.data
        )
        project = ProjectComparison(platform, who, traffic, change)

    def create_candidate(folder: Path) -> Candidate | None:
        return project.candidate(folder, advance) if project else version

    return run_replay(platform, traffic, create_candidate, options, advance)


def _check_features_readable(
    platform: MetadataAndLake, caller: Identity, family: str, *references: int | str | None
) -> None:
    """The report quotes features of the versions in the log, and of those that are compared."""
    access = DataAccess(platform, caller)
    if access.rights.is_unlimited:
        return
    is_logged = logged_version_filter(platform.lake(), family)
    with platform.gallery() as gallery:
        access.require_versions(each for each in gallery.list(family) if is_logged(each.version))
        for reference in (each for each in references if each is not None):
            with suppress(NotFound):  # the replay explains that
                access.require_versions([gallery.get(family, parse_version_reference(reference))])


def _check_options(request: Replay) -> None:
    if request.version is not None and request.definitions:
        raise Usage("--version cannot be combined with --with", "Replay one after the other.")
    if request.train and not request.definitions:
        raise Usage("--train requires a project", "Add --with and the project's folder.")
    if request.version is None and not request.definitions:
        for name in _COMPARISON_FIELDS:
            if getattr(request, name) != Replay.model_fields[name].default:
                option = "segment" if name == "segments" else name.replace("_", "-")
                raise Usage(f"--{option} requires a candidate", "Add --version or --with.")
