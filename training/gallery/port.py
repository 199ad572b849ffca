"""The interface of the model registry."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Protocol

from tondo.training.gallery.audit import AuditEntry
from tondo.training.gallery.model_version import AliasMove, ModelVersion
from tondo.training.gallery.search import Search


class Gallery(Protocol):
    """The model registry: immutable versions, numbered from 1 in each family, and their aliases.

    Linearizable per family. A package must be stored before its version is registered.
    """

    def create(self, draft: ModelVersion) -> ModelVersion:
        """Registers a draft under the next number, atomically with its audit entry.

        If the run has already registered the same package, returns that version. Raises BadInput
        for an invalid draft, and Conflict if the run has registered another package.
        """
        ...

    def get(self, family: str, reference: int | str) -> ModelVersion:
        """Returns a version by number or alias. Raises NotFound if it does not exist."""
        ...

    def list(self, family: str | None = None) -> tuple[ModelVersion, ...]:
        """All versions of one family or of all families, ordered by family and number."""
        ...

    def families(self) -> tuple[str, ...]:
        """The names of all families, sorted."""
        ...

    def search(self, search: Search) -> tuple[ModelVersion, ...]:
        """Returns a page of matching versions. Raises BadInput for an unknown attribute."""
        ...

    def label(
        self, family: str, version: int, labels: Mapping[str, str | None], *, actor: str = ""
    ) -> ModelVersion:
        """Sets labels of a version, or removes those that are None; returns the version.

        Raises NotFound for an unknown version, BadInput for a bad name.
        """
        ...

    def prune(self, versions: Iterable[tuple[str, int]], *, actor: str = "") -> None:
        """Atomically marks versions as pruned, before their packages are deleted. Idempotent.

        Raises Conflict if an alias points to any of them. A pruned version cannot be given an
        alias.
        """
        ...

    def restore(self, family: str, version: int, *, actor: str = "") -> None:
        """Clears a version's pruned flag after its package has been stored again."""
        ...

    def move_alias(
        self,
        family: str,
        alias: str,
        to: int | None,
        expect: int | None,
        *,
        actor: str = "",
        reason: str = "",
    ) -> AliasMove:
        """Moves an alias to version ``to`` if it points to ``expect`` (compare-and-set).

        ``expect=None`` means that the alias does not exist yet; ``to=None`` removes it. Raises
        Conflict if it points to another version or ``to`` was pruned, and NotFound if ``to`` does
        not exist.
        """
        ...

    def history(self, family: str) -> tuple[AliasMove, ...]:
        """Every move of the family's aliases, oldest first."""
        ...


class Audit(Protocol):
    """The append-only log of all changes to the registry."""

    def entries(self, after: int = 0, limit: int | None = None) -> tuple[AuditEntry, ...]:
        """Returns up to ``limit`` entries after position ``after``, oldest first."""
        ...

    def position(self) -> int:
        """The position of the latest entry; 0 if there is none."""
        ...

    def verify(self) -> int:
        """Counts the entries. Raises DamagedData if an entry or a version was tampered with."""
        ...
