"""Decides which code a caller may use.

Code is approved for a project while one of its applied definitions contains it. Any other code
needs the permission to upload code, whether or not the store has its bundle.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.resources import DEFINITIONS, Resource
from tondo.app.catalog.visibility import Visibility
from tondo.app.errors import BadInput
from tondo.app.installation.audit_log.record import PLATFORM_KIND, record_change
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.app.projects.user_code.service.references import (
    QUERY,
    CodeReference,
    Node,
    bundle_digests,
    find_code,
    resource_code,
)
from tondo.app.projects.user_code.service.storing import store_bundles
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.fingerprint import fingerprint_of
from tondo.features.user_code.locations import captured_bundle
from tondo.serving.errors import Forbidden

KINDS_WITH_CODE = (*DEFINITIONS, "ModelFamily", "Schedule")


def check_resource_code(
    platform: MetadataStores, caller: Identity, resources: Sequence[Resource]
) -> None:
    """Raises Forbidden if the caller may not add the features' code, or BadInput if it is missing.

    Call it before anything runs that code. A lost bundle of applied code is restored.
    """
    access = CodeAccess(platform, caller)
    code = [
        (resource, references)
        for resource in resources
        if resource.kind in (*DEFINITIONS, "Schedule")
        and (references := resource_code(resource, access.is_applied_definition))
    ]
    for resource, references in code:
        access.authorize(resource.address, references, resource.project)
    for resource, references in code:
        access.require_bundles(resource.address, references)
    if digests := bundle_digests(each for _, references in code for each in references):
        # An unchanged project is planned but not applied, so this cannot wait for the apply.
        store_bundles(platform, digests & access.applied_digests)


def check_draft_code(platform: MetadataStores, caller: Identity, drafts: Any) -> None:
    """Like ``check_resource_code``, for serialized definitions that belong to no project."""
    access = CodeAccess(platform, caller)
    references = find_code(drafts, access.is_applied_definition)
    access.authorize("the join", references, None)
    access.require_bundles("the join", references)


def prepare_unapplied_code(platform: Platform, caller: Identity, definitions: Any) -> None:
    """Makes the checked code in a request available to the cluster, and audits its use."""
    access = CodeAccess(platform, caller)
    references = access.unapproved(find_code(definitions, access.is_applied_definition), None)
    if references and caller.name:
        is_member = caller.project not in ("", ALL_PROJECTS) and caller.role_in(caller.project)
        kind, name = ("Project", caller.project) if is_member else (PLATFORM_KIND, "code")
        record_change(platform, kind, name, "run code", summarize_code(references), caller.name)
    if references and platform.cluster() is not None:
        store_bundles(platform, bundle_digests(references), staged=True)


def summarize_code(references: Iterable[CodeReference]) -> str:
    """Lists code by name and digest, for the audit log."""
    return ", ".join(f"{each.label} {each.digest[:12]}" for each in references)


class CodeAccess:
    """A caller's rights to code. The catalog is read only if there is code to check."""

    def __init__(self, platform: MetadataStores, caller: Identity) -> None:
        self._platform, self._caller = platform, caller
        self._available_digests: set[str] = set()

    def unapproved(
        self, references: Iterable[CodeReference], project: str | None
    ) -> list[CodeReference]:
        """Returns the code that is new to a project, or with None, to all of the caller's."""
        return [
            reference
            for reference in references
            if not any(
                self._caller.may(Role.VIEWER, name) if project is None else name == project
                for name in self._projects_by_code.get(reference.key, ())
            )
        ]

    def authorize(
        self, subject: str, references: Iterable[CodeReference], project: str | None
    ) -> None:
        """Raises Forbidden if any of the code is new, and the caller may not upload code."""
        # A local user has no name, and can already run anything on this machine.
        if not self._caller.name or not (new_code := self.unapproved(references, project)):
            return
        try:
            authorize_code_upload(self._platform.settings, self._caller, project)
        except Forbidden as error:
            labels = ", ".join(dict.fromkeys(each.label for each in new_code))
            message = f"{subject} has new or changed code ({labels}): {error.what}"
            raise Forbidden(message, error.hint) from None

    def require_bundles(self, subject: str, references: Iterable[CodeReference]) -> None:
        """Raises BadInput if a bundle is missing, or hidden from the caller."""
        for reference in references:
            digest = reference.digest
            if reference.kind == QUERY or digest in self._available_digests:
                continue
            is_captured = not self._caller.name and captured_bundle(digest) is not None
            if not (is_captured or self.can_read(digest, or_staged=True)):
                raise BadInput(
                    f"{subject}: the code of {reference.label} ({digest[:12]}) is not stored on "
                    "this platform",
                    "A definition holds only the digest of its code. To send the code, run tondo "
                    "apply on the project's Python files, with permission to upload code.",
                )
            self._available_digests.add(digest)

    def can_read(self, digest: str, *, or_staged: bool = False) -> bool:
        """Checks that a bundle is stored, and is from the caller or one of their projects."""
        is_visible = self._caller.may(Role.OPERATOR, ALL_PROJECTS) or digest in self.known_digests
        return is_visible and self._platform.code_store().has(digest, or_staged=or_staged)

    def is_applied_definition(self, node: Node) -> bool:
        """Checks whether a serialized view or source equals one that the caller can refer to."""
        keys = {each.key for each in find_code(node)}
        return any(
            keys == {each.key for each in find_code(resource.spec)}
            and resource.fingerprint == fingerprint_of(from_data(node))
            for resource in (self._usable_resources if keys else ())
            if resource.kind in DEFINITIONS and resource.name == node.get("name")
        )

    @property
    def receipts(self) -> Path:
        """The folder with an empty file for each bundle that the caller uploaded recently."""
        folder_name = hashlib.sha256(self._caller.name.encode()).hexdigest()
        return self._platform.home.code_uploads / folder_name

    @cached_property
    def known_digests(self) -> set[str]:
        """The bundles that the caller uploaded, or that their projects have ever applied."""
        return {receipt.name for receipt in self.receipts.glob("*")} | bundle_digests(
            reference
            for resource in (*self._resources, *self._former_resources)
            if self._caller.may(Role.VIEWER, resource.project)
            for reference in resource_code(resource)
        )

    @property
    def applied_digests(self) -> set[str]:
        """The bundles that any project has ever applied."""
        resources = (*self._resources, *self._former_resources)
        return bundle_digests(each for resource in resources for each in resource_code(resource))

    @cached_property
    def _projects_by_code(self) -> dict[tuple[str, str], set[str]]:
        projects = defaultdict(set)
        for resource in self._resources:
            for reference in resource_code(resource):
                projects[reference.key].add(resource.project)
        return projects

    @cached_property
    def _usable_resources(self) -> list[Resource]:
        """The visible definitions, and the earlier versions of views, which services may pin."""
        former_views = [each for each in self._former_resources if each.kind == "FeatureView"]
        visibility = Visibility(self._caller, self._resources)
        return [each for each in (*self._resources, *former_views) if visibility.is_visible(each)]

    @cached_property
    def _resources(self) -> Sequence[Resource]:
        with self._platform.catalog() as catalog:
            return catalog.resources(*KINDS_WITH_CODE, "Project")

    @cached_property
    def _former_resources(self) -> list[Resource]:
        with self._platform.catalog() as catalog:
            return [resource for kind in KINDS_WITH_CODE for resource in catalog.replaced(kind)]
