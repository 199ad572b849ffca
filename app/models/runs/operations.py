"""Operations that start, list and cancel training runs."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import Field

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.resources import Resource
from tondo.app.errors import BadInput, Conflict, NotFound, TondoError, usage
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.results import ListedRun, RunDetails, RunState, StartedRun
from tondo.app.models.runs.service import runs, training
from tondo.app.models.runs.service.backtesting.options import Backtest
from tondo.app.models.runs.service.code_uploads import unpack_project
from tondo.app.models.runs.service.drafts import (
    check_drafts,
    check_promotable,
    create_missing_resources,
    draft_family,
    save_drafts,
)
from tondo.app.models.runs.service.model_files import (
    find_project_dir,
    latest_uploaded_project,
    project_upload_dir,
)
from tondo.app.models.runs.service.request import (
    BACKTEST_REASON,
    BacktestOptions,
    RunRequest,
    new_run_id,
    save_run_request,
)
from tondo.app.models.runs.service.request import TuningOptions as SearchPlan
from tondo.app.models.runs.service.run_ids import allocate_run_id
from tondo.app.models.runs.service.training_quota import check_training_quota
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.app.operations.data_access import DataAccess
from tondo.app.operations.declaring import Scope, file_field, operation
from tondo.app.operations.fields import (
    Duration,
    Family,
    Internal,
    Option,
    Reason,
    Request,
    doc,
)
from tondo.app.operations.permissions import require_role, require_visible, scope_to_caller
from tondo.app.operations.project_lookup import projects_by_family, resource_project
from tondo.app.projects.apply import resolve_resources
from tondo.app.projects.user_code import prepare_unapplied_code
from tondo.features.durations import parse_duration
from tondo.serving.errors import Forbidden
from tondo.training.tuning.space import read_space

Step = Literal["", "prepare", "train", "assemble", "evaluate"]


class Search(Request):
    """The options of a hyperparameter search."""

    trials: Annotated[int, doc("The number of trials.", ge=1)] = 50
    method: Annotated[
        Literal["tpe", "random", "pbt"],
        doc("Tree-structured Parzen estimator, random, or population-based."),
        Option("--search"),
    ] = "tpe"
    asha: Annotated[bool, doc("Stop unpromising trials early.")] = False
    max_time: Annotated[Duration | None, doc("A time limit, such as `2h`.")] = None
    max_cost: Annotated[float | None, doc("A cost limit, by the prices in the settings.", ge=0)] = (
        None
    )
    resume: Annotated[bool, doc("Resume the last search with its original options.")] = False


class Training(Request):
    """A training request. ``settings`` contains parameters such as ``{"max_depth": 4}``."""

    family: str
    settings: dict[str, str | int | float | bool] = {}
    promote: Annotated[bool, doc("Make the new version champion if it passes its gates.")] = False
    why: Reason = ""
    code: Annotated[str, Internal()] = file_field(
        "", description="The ID of an uploaded .tar.gz of the model's project, if any."
    )
    first: Annotated[Step, doc("Rerun this step and all later steps.", alias="from")] = ""
    last: Annotated[Step, doc("Stop after this step and skip registration.", alias="to")] = ""
    sample: Annotated[
        str, doc("Train on a sample (`1%`, or `5000` rows) and skip registration.")
    ] = ""
    if_new: Annotated[bool, doc("Skip training if data, code and parameters are unchanged.")] = (
        False
    )
    run: Annotated[str, doc("The run's ID.", pattern=r"^([\w][\w.-]{0,200})?$"), Internal()] = ""
    search: Search | None = None
    backtest: Backtest | None = None
    definitions: Annotated[
        list[Any],
        doc(
            "For a draft run: the family in `code`, and features that replace the applied ones.",
            max_length=20_000,
        ),
        Internal(),
    ] = []
    in_job: Annotated[bool, doc("The caller will train in its own process."), Internal()] = False

    def to_run_request(self, family: str, project: Path | None) -> RunRequest:
        """Converts this request to a RunRequest. Raises Usage for invalid options.

        ``family`` is the family's name as stored in the catalog.
        """
        settings = {name: str(value) for name, value in self.settings.items()}
        with usage():
            search_space, fixed_settings = (
                ({}, settings) if self.search is None else read_space(settings)
            )
            return RunRequest(
                family=family,
                settings=fixed_settings,
                project=project,
                promote=self.promote,
                why=self.why or (BACKTEST_REASON if self.backtest else ""),
                first=self.first,
                last=self.last,
                sample=self.sample,
                if_new=self.if_new,
                search=self._build_search_plan({name: settings[name] for name in search_space}),
                backtest=self._build_backtest(has_code=bool(self.code)),
                draft=bool(self.definitions),
            )

    def _build_backtest(self, has_code: bool) -> BacktestOptions | None:
        if self.backtest is None:
            return None
        if any((self.promote, self.first, self.last, self.sample, self.if_new, self.search)):
            raise BadInput(
                "a backtest cannot be combined with promote, from, to, sample, ifNew or search",
                "Remove these fields. Its dates go into backtest.from and backtest.to.",
            )
        return self.backtest.to_options(self.settings, has_code=has_code)

    def _build_search_plan(self, space: Mapping[str, str]) -> SearchPlan | None:
        if (search := self.search) is None:
            return None
        max_time = None if search.max_time is None else parse_duration(search.max_time)
        return SearchPlan(
            space, search.trials, search.method, search.asha, max_time, search.max_cost
        )


@operation("GET", "/runs", Role.VIEWER, Scope.CHOSEN, python="runs(family, limit)")
def list_runs(
    platform: Platform,
    who: Identity,
    family: Family = "",
    limit: Annotated[int, Field(ge=1, le=10_000)] = 100,
) -> list[ListedRun]:
    """Lists training runs, newest first."""
    family_projects = projects_by_family(platform)

    def is_listed(run: Resource) -> bool:
        matches_family = family in ("", run.spec["model"])
        return matches_family and who.may(Role.VIEWER, resource_project(run, family_projects))

    return runs.list_runs(platform, is_listed, limit)


@operation("GET", "/runs/{run}", Role.VIEWER, metadata_only=True, python="_show_run(run)")
def show_run(platform: Platform, run: str) -> RunDetails:
    """Returns a run's details."""
    return runs.describe(platform, runs.find_run(platform, run))


@operation("POST", "/runs", Role.DEVELOPER, Scope.CHOSEN, python="_start_run(request)")
def train(platform: Platform, who: Identity, request: Training) -> StartedRun:
    """Starts a training run, using uploaded code or the code already on the server."""
    drafts = _accept_drafts(platform, who, request) if request.definitions else []
    if not drafts and not who.name and request.code and Path(request.code).is_dir():
        # A local user can pass a project directory without applying its model first.
        run_request = build_run_request(platform, request, request.family)
        run_request = replace(run_request, project=Path(request.code))
    else:
        name = draft_family(drafts).name if drafts else _authorize_training(platform, who, request)
        run_id = allocate_run_id(platform, who, name, request.run)
        run_request = build_run_request(platform, request.model_copy(update={"run": run_id}), name)
    try:
        if run_request.project is None:
            project = _resolve_project(platform, who, run_request, request.code)
            run_request = replace(run_request, project=project, applied=project is None)
        if drafts:
            run_request = _keep_drafts(platform.home, run_request, drafts)
        run_request = replace(run_request, by=who.name or run_request.by)
        if request.in_job:
            check_training_quota(platform, run_request.family, run_request.run_id)
            save_run_request(platform.home.training / run_request.run_id, run_request)
        else:
            training.start(platform, run_request)
    except TondoError:
        if request.search is None or not request.search.resume:
            shutil.rmtree(platform.home.training / run_request.run_id, ignore_errors=True)
        raise
    return {"run": run_request.run_id}


def _accept_drafts(platform: Platform, caller: Identity, request: Training) -> list[Resource]:
    """Checks a draft run's definitions and permissions, and returns them with stored names."""
    if not request.code or (request.search and request.search.resume):
        raise BadInput(
            "definitions need the model's code, and cannot resume a search", "Remove definitions."
        )
    request.to_run_request(request.family, None)  # invalid options must create nothing
    drafts = resolve_resources(platform, caller, request.definitions)
    project = draft_family(drafts).project
    require_role(caller, Role.OWNER if request.promote else Role.DEVELOPER, project)
    if not Path(request.code).is_dir():
        authorize_code_upload(platform.settings, caller, project)
    prepare_unapplied_code(platform, caller, [each.spec for each in drafts])
    plan = check_drafts(platform, drafts)
    if request.promote:
        check_promotable(platform, plan.name, [each.view.fingerprint for each in plan.views])
    create_missing_resources(platform, caller, drafts)
    return drafts


def _keep_drafts(home: Home, request: RunRequest, drafts: list[Resource]) -> RunRequest:
    """Puts the drafts and their code into the run's folder, since no other file has them."""
    folder = project_upload_dir(home, request.run_id)
    if request.project != folder:
        shutil.copytree(str(request.project), folder)
    save_drafts(folder.parent, drafts)
    return replace(request, project=folder)


def _authorize_training(platform: Platform, caller: Identity, request: Training) -> str:
    """Checks permission to train the family and returns its stored name.

    Raises NotFound or Forbidden.
    """
    name = scope_to_caller(platform, caller).resolve_name("ModelFamily", request.family)
    require_visible(caller, platform, {"family": name})
    with platform.catalog() as catalog:
        project = catalog.get("ModelFamily", name).resource.project
    require_role(caller, Role.OWNER if request.promote else Role.DEVELOPER, project)
    DataAccess(platform, caller).require_resource(f"ModelFamily/{name}")
    return name


def build_run_request(
    platform: Installation, request: Training, family: str, project: Path | None = None
) -> RunRequest:
    """Builds a run request and assigns its ID. A resumed search reuses its ID."""
    run_request = request.to_run_request(family, project)
    if request.search is not None and request.search.resume:
        with usage():
            return training.resume_search(platform, run_request)
    if request.run and (platform.home.training / request.run).exists():
        raise Conflict(f"run {request.run} already exists", "Choose a different run ID.")
    return replace(run_request, run_id=request.run or new_run_id(family))


def _resolve_project(
    platform: MetadataStores, caller: Identity, run_request: RunRequest, archive: str
) -> Path | None:
    """Returns the model's project folder, or None for its stored code. Unpacks ``archive``."""
    with platform.catalog() as catalog:
        family = catalog.get("ModelFamily", run_request.family).resource
    latest_upload = latest_uploaded_project(platform, family.name)
    if archive:
        alternative_hint = ""
        if "code" in family.spec or family.origin or latest_upload:
            alternative_hint = (
                "To train with the previously applied code, run this outside the "
                f"project's folder: tondo train {family.name}"
            )
        folder = project_upload_dir(platform.home, run_request.run_id)
        return unpack_project(
            platform.settings, caller, archive, folder, family.project, alternative_hint
        )
    if "code" in family.spec:
        return None
    if family.origin:
        return find_project_dir(Path(family.origin))
    if latest_upload is not None:
        return latest_upload
    message = f"the code for model {family.name} is not on the server"
    try:
        authorize_code_upload(platform.settings, caller, family.project)
    except Forbidden as refusal:
        raise NotFound(f"{message}, and you lack permission to upload it", refusal.hint) from None
    raise NotFound(message, "Run tondo train in the project's folder to upload the code.")


@operation("DELETE", "/runs/{run}", Role.DEVELOPER, noted="Run", python="cancel_run(name=run)")
def cancel(platform: Platform, run: str) -> ListedRun | RunState:
    """Cancels a training run. No model version is registered."""
    return runs.cancel(platform, run)
