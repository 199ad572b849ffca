"""Operations on rollouts, and requests to served models."""

from __future__ import annotations

from typing import Annotated, Literal
from urllib.parse import quote

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.hints import adapt_hint_to_role
from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.chains import chains_by_model_name
from tondo.app.catalog.served_models import deployment_name, deployment_of
from tondo.app.catalog.specs import AdapterSpec, DeploymentSpec
from tondo.app.data.features import stale_service_warnings
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.installation.http import post_to_service
from tondo.app.operations.data_access import DataAccess, logged_features_filter
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    ServedModel,
    doc,
)
from tondo.app.operations.permissions import (
    check_alias_owner,
    mask_not_found,
    require_visible,
    scope_to_caller,
)
from tondo.app.operations.project_lookup import subject_project_lookup
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)
from tondo.app.operations.requests import VersionUndo
from tondo.app.serving.deployments.results import (
    PredictionExample,
    PredictionExplanation,
    RolloutOutcomes,
    RolloutStatus,
    UndoneRollout,
)
from tondo.app.serving.deployments.service.examples import (
    build_example_request,
    optional_field_remarks,
    predict_command,
)
from tondo.app.serving.deployments.service.explaining import explain
from tondo.app.serving.deployments.service.inputs import served_inputs
from tondo.app.serving.deployments.service.rollouts import (
    check_outcomes,
    force_target,
    get_rollout_status,
    order,
    undo_rollout,
)
from tondo.features.findings.results import with_findings
from tondo.features.system.progress import ProgressCallback
from tondo.serving.results import PredictionResponse, RequestInputs


class Order(VersionUndo):
    """An action to apply to a deployment's rollout, with a reason. Only undo takes versions."""

    order: Literal["pause", "resume", "promote", "abort", "undo"]
    force: Annotated[
        bool, Field(description="With promote: start the rollout of a version that is held.")
    ] = False


class Question(BaseModel):
    """A request to a served model, in the prediction service's format."""

    model_config = ConfigDict(extra="allow")


@operation("GET", "/rollouts/{deployment}", Role.VIEWER, python="_rollout_status(deployment)")
def rollout(platform: Platform, who: Identity, deployment: str) -> RolloutStatus:
    """Returns a rollout's stages and the results of the latest stage."""
    state = get_rollout_status(platform, deployment)
    project = subject_project_lookup(platform)(f"Deployment/{deployment}")
    return {**state, "hint": adapt_hint_to_role(who, state["hint"], project)}


@operation("POST", "/rollouts/{deployment}", Role.OWNER, python="_order_rollout(deployment, order)")
def order_rollout(
    platform: Platform, who: Identity, deployment: str, request: Order
) -> RolloutStatus | UndoneRollout:
    """Pauses, resumes, promotes, aborts or undoes a rollout."""
    with platform.catalog() as catalog:
        spec = catalog.get("Deployment", deployment).resource.spec
    versions = request.from_version, request.to_version
    if request.force and request.order != "promote":
        raise BadInput(f"{request.order} cannot be forced", "Use force only with promote.")
    if request.order == "undo":
        check_alias_owner(platform, who, DeploymentSpec.model_validate(spec))
        return undo_rollout(platform, "Deployment", deployment, request.reason, *versions)
    if any(versions):
        raise BadInput(f"{request.order} takes no versions", "Name versions only with undo.")
    if request.force:
        return force_target(platform, deployment, request.reason)
    return order(platform, deployment, request.order, request.reason)


@operation("POST", "/adapters/{adapter}/undo", Role.OWNER, python="_undo_adapter(adapter)")
def undo_adapter(
    platform: Platform, who: Identity, adapter: str, request: VersionUndo
) -> UndoneRollout:
    """Returns a fine-tuned language model's route to its previous version."""
    with platform.catalog() as catalog:
        spec = catalog.get("Adapter", adapter).resource.spec
    check_alias_owner(platform, who, AdapterSpec.model_validate(spec))
    versions = request.from_version, request.to_version
    return undo_rollout(platform, "Adapter", adapter, request.reason, *versions)


@operation(
    "POST", "/rollouts/{deployment}/outcomes", Role.OWNER, python="check_rollout(deployment)"
)
def check_rollout(
    platform: Platform, deployment: str, advance: ProgressCallback
) -> RolloutOutcomes:
    """Compares both versions on ground truth and rolls back the candidate if it is worse."""
    advance("compare outcomes", 0, 1)
    return check_outcomes(platform, deployment)


@operation("GET", "/explanation", Role.VIEWER, Scope.CHOSEN, python="explain(request_id=request)")
@returns_data("inspect")
def explain_prediction(
    platform: Platform,
    who: Identity,
    request: Annotated[
        str, doc("The response's `request_id`. Append `/N` to select row N, from 0.")
    ],
    of: Annotated[
        str, doc("The class, target or quantile. Default: the likeliest class, or the first.")
    ] = "",
) -> PredictionExplanation:
    """Returns each feature's contribution to a served prediction."""
    explanation = explain(platform, request, of, logged_features_filter(platform, who))
    name_data(platform, explanation["model"], "prediction log")
    return explanation


@operation(
    "POST",
    "/served/{model}/predictions",
    Role.VIEWER,
    Scope.CHOSEN,
    changes=False,
    python="predict_raw(model, body=request)",
)
def predict(
    platform: Platform,
    who: Identity,
    model: ServedModel,
    request: Question,
    explain: Annotated[bool, doc("Include where each feature value came from.")] = False,
) -> PredictionResponse:
    """Sends a request in the prediction service's JSON format to a served model."""
    name = _visible_name(platform, who, model)
    if explain:
        DataAccess(platform, who).require_served(name)
    path = f"/v1/models/{quote(name)}/predict{'?explain=1' if explain else ''}"
    response: PredictionResponse = post_to_service(platform, path, request.model_dump())
    return response


@operation(
    "GET", "/served/{model}/inputs", Role.VIEWER, Scope.CHOSEN, python="_model_inputs(model)"
)
def model_inputs(platform: Platform, who: Identity, model: ServedModel) -> RequestInputs:
    """Returns the entity keys and request fields of a served model, with their types."""
    name = _visible_name(platform, who, model)
    with mask_not_found(who, "Model", model):  # a chain's part may be missing
        return served_inputs(platform, name)


def _visible_name(platform: Platform, who: Identity, model: str) -> str:
    """Returns the stored name of a served model or chain. Raises NotFound if it is hidden."""
    with platform.catalog() as catalog:
        name = scope_to_caller(platform, who).resolve_model(model, catalog)
        with mask_not_found(who, "Model", model):
            if chain := chains_by_model_name(catalog.resources("Chain")).get(name):
                subject = {"kind": "Chain", "name": chain.name}
            else:
                subject = {"deployment": deployment_name(name, catalog)}
            if not who.may(Role.VIEWER, ALL_PROJECTS):
                require_visible(who, platform, subject)
    return name


def _deployment_spec(platform: Platform, caller: Identity, model: str) -> DeploymentSpec:
    """Returns the spec of a model's deployment. Raises NotFound if the caller has no access."""
    name = scope_to_caller(platform, caller).resolve_model(model)
    with mask_not_found(caller, "Model", model), platform.catalog() as catalog:
        deployment, spec = deployment_of(name, catalog)
        require_visible(caller, platform, {"deployment": deployment.resource.name})
    return spec


@operation("GET", "/served/{model}/example", Role.VIEWER, Scope.CHOSEN, python="example(model)")
@returns_data("inspect")
def example(platform: Platform, who: Identity, model: ServedModel) -> PredictionExample:
    """Returns an example request for a served model, taken from its training set."""
    spec = _deployment_spec(platform, who, model)
    with platform.gallery() as gallery:
        version = gallery.get(spec.family, spec.reference)
        request = build_example_request(platform, who, version, spec.part)
    name_data(platform, version.name, "example request")
    result: PredictionExample = {
        "model": spec.served_name,
        "version": version.name,
        "predict": predict_command(spec.served_name, request),
        "request": request,
    }
    warnings = stale_service_warnings(platform, version.service) if version.service else []
    return with_findings(result, [*warnings, *optional_field_remarks(platform, version)])
