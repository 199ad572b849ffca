"""API operations for the GenAI Gateway's models, keys, spending and prompts."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.errors import BadInput, NotFound, TondoError
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    Accepts,
    Names,
    Reason,
    Request,
    doc,
)
from tondo.app.operations.permissions import require_role, scope_to_caller
from tondo.app.operations.requests import VersionUndo
from tondo.app.operations.route import ESCAPED_SLASH
from tondo.app.serving.deployments import UndoneRollout
from tondo.app.serving.llm.results.gateway import (
    CreatedLlmKey,
    ListedLlmKey,
    LlmAccount,
    LlmCost,
    LlmModel,
    RevokedLlmKey,
)
from tondo.app.serving.llm.results.prompts import (
    ListedPrompt,
    PromotedPrompt,
    PromptContent,
    PromptVersion,
    StoredPrompt,
)
from tondo.app.serving.llm.service import spending
from tondo.app.serving.llm.service.keys import LlmKeyFile
from tondo.app.serving.llm.service.propagation import wait_for_replicas
from tondo.features.durations import DAY
from tondo.genai_gateway.errors import Forbidden as GatewayForbidden
from tondo.genai_gateway.errors import GatewayError
from tondo.genai_gateway.prompts.store import PRODUCTION_LABEL
from tondo.genai_gateway.prompts.template import PromptTemplate, prompt_project, read_template
from tondo.serving.errors import Forbidden

Force = Annotated[bool, doc("Go on even if it breaks callers or scores worse. Needs a reason.")]


class NewLlmKey(Request):
    """A request to create a gateway API key."""

    model_config = ConfigDict(alias_generator=None)

    name: str
    project: Annotated[
        str, doc("The project whose rights and budget the key has. Default: only what all may use.")
    ] = ""
    user: Annotated[str, doc("Also charge usage to this user's budget.")] = ""
    models: Annotated[Names, doc("The models that it may use, as patterns.")] = ["*"]
    scopes: Annotated[Names, doc("The routes that it may use.")] = ["chat", "embeddings", "models"]
    usd_per_month: Annotated[float, doc("Monthly budget in USD; 0 for no limit.", ge=0)] = 0.0
    requests_per_minute: Annotated[int, doc("Request rate limit; 0 for no limit.", ge=0)] = 0
    tokens_per_minute: Annotated[int, doc("Token rate limit; 0 for no limit.", ge=0)] = 0
    days: Annotated[int, doc("The key's lifetime in days; 0 for no limit.", ge=0)] = 0


class Prompt(BaseModel):
    """A prompt definition, including its model, messages and variables."""

    model_config = ConfigDict(extra="allow")


class Promotion(Request):
    """The label to assign to a prompt version."""

    label: Annotated[str, doc("The label to assign.")] = PRODUCTION_LABEL
    force: Force = False
    reason: Reason = ""


class PromptUndo(VersionUndo):
    """A rollback of a prompt's label. Repeating it changes nothing."""

    label: Annotated[str, doc("The label to move back.")] = PRODUCTION_LABEL


@operation("GET", "/llm/models", Role.VIEWER, Scope.CHOSEN, python="llm_models()")
def list_models(platform: Platform, who: Identity) -> list[LlmModel]:
    """Lists the gateway's models with their targets and policies."""
    from tondo.app.serving.llm.service.assembly import describe_models, open_route_table

    routes = open_route_table(platform).values()
    projects = [None] if who.may(Role.VIEWER, ALL_PROJECTS) else [*who.roles]
    return describe_models(route for route in routes if any(map(route.is_open_to, projects)))


@operation("GET", "/llm/spend", Role.VIEWER, Scope.CHOSEN, python="llm_spend(unlimited)")
def spend(platform: Platform, who: Identity, unlimited: bool = False) -> list[LlmAccount]:
    """Lists each account's spend and limit.

    Set ``unlimited`` to include accounts whose limit is null. Members see the accounts of their
    projects and of those projects' users and keys.
    """
    if who.may(Role.VIEWER, ALL_PROJECTS):
        return spending.list_accounts(platform, unlimited)
    return spending.project_accounts(platform, who.roles.keys(), unlimited)


@operation("GET", "/llm/costs", Role.VIEWER, Scope.CHOSEN, python="llm_costs(by, days)")
def costs(
    platform: Platform,
    who: Identity,
    by: str = "project,model",
    days: Annotated[
        int, Accepts("day_count", "int"), doc("The number of days, including today.", ge=1)
    ] = 30,
) -> list[LlmCost]:
    """Returns requests, tokens and costs for the caller's projects over the last ``days``.

    ``by`` is a comma-separated list of dimensions to group by: day, project, key, user, model or
    served (the provider's model).
    """
    projects = None if who.may(Role.VIEWER, ALL_PROJECTS) else who.roles.keys()
    return spending.summarize_costs(
        platform, [name.strip() for name in by.split(",")], days, projects
    )


@operation("GET", "/llm/keys", Role.OWNER, Scope.CHOSEN, python="llm_keys()")
def list_llm_keys(platform: Platform, who: Identity) -> list[ListedLlmKey]:
    """Lists gateway API keys, without their secrets. Owners see their projects' keys."""
    entries = _key_file(platform).entries()
    return [entry for entry in entries if who.may(Role.OWNER, entry.get("project", ALL_PROJECTS))]


@operation("POST", "/llm/keys", Role.OPERATOR, noted="LlmKey", python="create_llm_key(name) -> key")
def create_llm_key(platform: Platform, request: NewLlmKey) -> CreatedLlmKey:
    """Creates a gateway API key. Its secret is returned only once."""
    expires_at = platform.clock.now() + request.days * DAY if request.days else 0
    limits = request.model_dump(exclude={"name", "days"})
    secret = _key_file(platform).create(request.name, **limits, expires_at=expires_at)
    wait_for_replicas(platform)
    return {"name": request.name, "key": secret}


@operation(
    "DELETE",
    "/llm/keys/{key}",
    Role.OPERATOR,
    noted="LlmKey",
    python="revoke_llm_key(name=key) -> None",
)
def revoke_llm_key(platform: Platform, key: str) -> RevokedLlmKey:
    """Revokes a gateway API key. The gateway rejects the key within a second."""
    _key_file(platform).revoke(key)
    wait_for_replicas(platform)
    return {"revoked": key}


@operation("GET", "/llm/prompts", Role.VIEWER, Scope.CHOSEN, python="prompts()")
def list_prompts(platform: Platform, who: Identity) -> list[ListedPrompt]:
    """Lists stored prompts, each with its latest version and evaluation score."""
    from tondo.app.serving.llm.service.assembly import open_prompt_store, open_run_store

    store, run_store = open_prompt_store(platform), open_run_store(platform)
    rows: list[ListedPrompt] = []
    for name in store.names():
        if (project := prompt_project(name)) and not who.may(Role.VIEWER, project):
            continue
        template = store.get(name, store.versions(name)[-1])
        scores = [run.mean for run in run_store.runs(name) if run.version == template.version]
        rows.append(
            {
                "name": name,
                "version": template.version,
                "model": template.model,
                "variables": [variable.name for variable in template.variables],
                "score": scores[-1] if scores else None,
                "labels": store.labels(name),
            }
        )
    return rows


@operation(
    "GET", "/llm/prompts/{prompt}", Role.VIEWER, Scope.CHOSEN, python="prompt(reference=prompt)"
)
def show_prompt(platform: Platform, who: Identity, prompt: str) -> PromptVersion:
    """Returns a prompt version, given as ``NAME``, ``NAME@VERSION`` or ``NAME@LABEL``."""
    template = resolve_prompt(platform, who, prompt)
    source: Any = template.source  # the author's JSON, which the store has validated
    content: PromptContent = source
    return {
        "name": template.name,
        "version": template.version,
        "digest": template.digest,
        **content,
    }


@operation(
    "POST",
    "/llm/prompts/{prompt}",
    Role.DEVELOPER,
    Scope.CHOSEN,
    noted="Prompt",
    python="add_prompt(name=prompt, content=request) -> stored",
)
def add_prompt(
    platform: Platform,
    who: Identity,
    prompt: str,
    request: Prompt,
    force: Force = False,
    reason: Reason = "",
) -> StoredPrompt:
    """Stores a prompt as a new version, unless its content is unchanged.

    The result is ``NAME@VERSION``. The content has ``model`` and ``messages``, and may have
    ``variables``, ``settings``, ``features`` and ``caller_features``.

    ``PROJECT/NAME`` belongs to a project, which must be allowed to use its model and features.
    Only operators can store platform-wide prompts, which have the rights of their callers.
    A later version gets no callers until it is promoted. A first one needs ``force`` and a
    ``reason`` if it would break the callers of a shared prompt or an adapter with its name.
    """
    from tondo.app.serving.llm.service.assembly import open_prompt_store
    from tondo.app.serving.llm.service.prompt_promotion import store_version

    name = prompt.replace(ESCAPED_SLASH, "/")
    if not (prompt_project(name) or who.may(Role.OPERATOR, ALL_PROJECTS)):
        name = f"{scope_to_caller(platform, who).project or ALL_PROJECTS}/{name}"
    require_role(who, Role.DEVELOPER, prompt_project(name) or ALL_PROJECTS)
    store, content = open_prompt_store(platform), request.model_dump()
    with _reraise_as(BadInput):
        version = max(store.versions(name), default=0) + 1
        template = read_template(name, version, content)
        _require_rights(platform, who, template)
        template = store_version(platform, template, content, force=force, reason=reason)
    wait_for_replicas(platform)
    return {"stored": template.label}


@operation(
    "POST",
    "/llm/prompts/{prompt}/label",
    Role.DEVELOPER,
    Scope.CHOSEN,
    noted="Prompt",
    python="promote_prompt(reference=prompt, label)",
)
def promote_prompt(
    platform: Platform, who: Identity, prompt: str, request: Promotion
) -> PromotedPrompt:
    """Assigns a label to the prompt version ``NAME@VERSION``.

    Requests that specify no version use the version labeled ``production``. The version must not
    break the callers of the one that has the label now, or score worse on the same cases.
    """
    from tondo.app.serving.llm.service.prompt_promotion import promote_version

    template = resolve_prompt(platform, who, prompt)
    require_role(who, Role.DEVELOPER, prompt_project(template.name) or ALL_PROJECTS)
    _require_rights(platform, who, template)
    with _reraise_as(BadInput):
        result = promote_version(
            platform, template, request.label, force=request.force, reason=request.reason
        )
    wait_for_replicas(platform)
    return result


@operation(
    "POST",
    "/llm/prompts/{prompt}/undo",
    Role.DEVELOPER,
    Scope.CHOSEN,
    noted="Prompt",
    python="undo_prompt(name=prompt, label)",
)
def undo_prompt(
    platform: Platform, who: Identity, prompt: str, request: PromptUndo
) -> UndoneRollout:
    """Returns a prompt's label to its previous version, unless that was done already."""
    from tondo.app.serving.llm.service.prompt_promotion import undo_promotion

    name = resolve_prompt(platform, who, prompt).name
    require_role(who, Role.DEVELOPER, prompt_project(name) or ALL_PROJECTS)
    if "@" in prompt:
        raise BadInput("undo takes a prompt's name alone", "Name the version with --from or --to.")
    versions, require_rights = (
        (request.from_version, request.to_version),
        partial(_require_rights, platform, who),
    )
    result = undo_promotion(platform, name, request.label, *versions, require_rights)
    wait_for_replicas(platform)
    return result


def resolve_prompt(platform: Platform, caller: Identity, reference: str) -> PromptTemplate:
    """Looks up a prompt by ``NAME``, ``NAME@VERSION`` or ``NAME@LABEL``, or raises NotFound."""
    from tondo.app.serving.llm.service.assembly import open_prompt_store

    name, _, version = reference.replace(ESCAPED_SLASH, "/").partition("@")
    project = prompt_project(name)
    if not caller.may(Role.VIEWER, project or ALL_PROJECTS):
        project = scope_to_caller(platform, caller).project
        if not caller.may(Role.VIEWER, project):  # a client can claim any current project
            project = ""
    with _reraise_as(NotFound):
        version_or_label = int(version) if version.isdecimal() else version
        return open_prompt_store(platform).get(name, version_or_label, project)


def _require_rights(platform: Platform, author: Identity, template: PromptTemplate) -> None:
    """Raises Forbidden if the prompt's project may not use its model or read its features."""
    from tondo.app.serving.llm.service.assembly import open_route_table
    from tondo.app.serving.llm.service.prompt_rights import check_prompt_rights

    if not template.project:  # it has the rights of each of its callers
        return
    has_gateway = LlmHome.of(platform).config.exists()
    route = open_route_table(platform).get(template.model) if has_gateway else None
    with platform.catalog() as catalog:
        try:
            check_prompt_rights(catalog, author, template, route)
        except GatewayForbidden as error:
            raise Forbidden(error.what, error.hint) from None


@contextmanager
def _reraise_as(error_type: type[TondoError]) -> Iterator[None]:
    """Re-raises a GatewayError as the given Tondo error type."""
    try:
        yield
    except GatewayError as error:
        raise error_type(error.what, error.hint) from None


def _key_file(platform: Platform) -> LlmKeyFile:
    return LlmKeyFile(LlmHome.of(platform).keys)
