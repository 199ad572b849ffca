"""The route for proofs of erasure."""

from __future__ import annotations

from functools import partial

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, PlatformDep, Routes
from tondo.app.erasure.results import ErasureRecord
from tondo.app.erasure.service.proof import proofs, redact_proof
from tondo.app.operations.declaring import Scope
from tondo.app.operations.project_lookup import subject_project_lookup

routes = Routes("Observations")


@routes.add("GET", "/erasures", Role.VIEWER, Scope.CHOSEN)
def erasures(platform: PlatformDep, who: Caller) -> list[ErasureRecord]:
    """Lists erasure proofs, newest first."""
    project_of = subject_project_lookup(platform)
    may_see = partial(who.may, Role.VIEWER)
    visible_proofs = [
        proof
        for proof in proofs(platform.home.erasures)
        if any(map(may_see, [project_of(f"Entity/{proof['entity']}"), *proof.get("projects", ())]))
    ]
    with platform.catalog() as catalog:
        projects = {each.project for each in catalog.resources("Project", "Source", "ModelFamily")}
    sees_all = all(map(may_see, projects - {""}))
    return [
        proof if sees_all else redact_proof(proof, may_see) for proof in reversed(visible_proofs)
    ]
