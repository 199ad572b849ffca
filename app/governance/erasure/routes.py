"""The API route that lists erasure proofs."""

from __future__ import annotations

from functools import partial

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.governance.erasure.results import ErasureRecord
from tondo.app.governance.erasure.service.proof import read_proofs, redact_proof
from tondo.app.operations.declaring import Scope
from tondo.app.operations.project_lookup import subject_project_lookup

routes = RouteGroup("Observations")


@routes.add("GET", "/erasures", Role.VIEWER, Scope.CHOSEN)
def erasures(platform: PlatformDep, who: Caller) -> list[ErasureRecord]:
    """Lists erasure proofs, newest first."""
    get_project = subject_project_lookup(platform)
    can_view = partial(who.may, Role.VIEWER)
    visible_proofs = [
        proof
        for proof in read_proofs(platform.home.erasures)
        if any(
            map(can_view, [get_project(f"Entity/{proof['entity']}"), *proof.get("projects", ())])
        )
    ]
    with platform.catalog() as catalog:
        projects = {each.project for each in catalog.resources("Project", "Source", "ModelFamily")}
    can_view_all = all(map(can_view, projects - {""}))
    return [
        proof if can_view_all else redact_proof(proof, can_view)
        for proof in reversed(visible_proofs)
    ]
