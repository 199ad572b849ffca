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
        """Registers a draft as the next version, and writes its audit entry atomically.

        If the run has already registered the same package, returns that version. Raises BadInput
        for an invalid draft, and Conflict if the run has registered another package.
        """
        ...

    def get(self, family: str, reference: int | str) -> ModelVersion:
        """Returns a version by number or alias. Raises NotFound if it does not exist."""
        ...

    def list(self, family: str | None = None) -> tuple[ModelVersion, ...]:
        """Returns all versions sorted by family and number, optionally filtered by family."""
        ...

    def families(self) -> tuple[str, ...]:
        """Returns the sorted names of all model families."""
        ...

    def search(self, search: Search) -> tuple[ModelVersion, ...]:
        """Returns a page of matching versions. Raises BadInput for an unknown attribute."""
        ...

    def label(
        self, family: str, version: int, labels: Mapping[str, str | None], *, actor: str = ""
    ) -> ModelVersion:
        """Updates a version's labels and returns the version. A None value removes a label.

        Raises NotFound for an unknown version, and BadInput for an invalid label name.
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
        """Returns a family's alias changes, oldest first."""
        ...


class Audit(Protocol):
    """The append-only log of all changes to the registry."""

    def entries(self, after: int = 0, limit: int | None = None) -> tuple[AuditEntry, ...]:
        """Returns up to ``limit`` entries after position ``after``, oldest first."""
        ...

    def position(self) -> int:
        """Returns the latest entry's position, or 0 if the log is empty."""
        ...

    def verify(self) -> int:
        """Verifies the audit log and returns the number of entries.

        Raises DamagedData if an entry or a version was tampered with.
        """
        ...
