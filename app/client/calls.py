"""The base class for running operations locally or through the control API."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory
from types import FunctionType
from typing import TYPE_CHECKING, Any, TypeVar

from tondo.app.errors import Usage
from tondo.features.findings import Finding
from tondo.features.system.boundary import boundary

if TYPE_CHECKING:
    from tondo.app.access.roles import Identity
    from tondo.app.catalog.resources import Resource
    from tondo.app.catalog.results import (
        ResourceDocument,
    )
    from tondo.app.installation.compose import Platform
    from tondo.app.operations.declaring import Operation
    from tondo.features.definitions.views import FeatureView

R = TypeVar("R")


class OperationClient(ABC):
    """Runs operations locally or remotely. Public methods of subclasses raise TondoError."""

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name, method in list(vars(cls).items()):
            if isinstance(method, FunctionType) and not name.startswith("_"):
                setattr(cls, name, boundary(method))

    @abstractmethod
    def _run_operation(self, operation: Operation[..., R], **arguments: Any) -> R:
        """Runs an operation and returns its result. The request body may be a dict."""

    def _read_with_retry(self, operation: Operation[..., R], **arguments: Any) -> R:
        """Runs a read-only operation, retrying while the installation restarts."""
        return self._run_operation(operation, **arguments)

    @abstractmethod
    def _start_operation(self, operation: Operation[..., Any], **arguments: Any) -> Any:
        """Starts a long-running operation without waiting, and returns its ``work`` ID."""

    @abstractmethod
    def _run_long_operation(
        self,
        operation: Operation[..., R],
        title: str,
        *,
        files: Mapping[str, Any] | None = None,
        out: str | Path = "",
        **arguments: Any,
    ) -> R:
        """Runs a long operation to completion and shows its progress under ``title``.

        ``files`` maps request fields to in-memory tables or paths. ``out`` is the output file.
        """

    @abstractmethod
    def _applied_views(self) -> Sequence[FeatureView]:
        """Returns all applied feature views, including earlier versions."""

    def _direct_access(self, action: str) -> tuple[Platform, Identity]:
        """Returns the platform and the caller, for work that reads the installation's files."""
        raise Usage(
            f"cannot {action} over a remote connection: it needs the platform's storage",
            "Use tondo.open() in a job: ray job submit --working-dir . -- python script.py",
        )

    @contextmanager
    def _scratch_directory(self) -> Iterator[Path]:
        """Yields a private temporary folder for tables."""
        with TemporaryDirectory() as folder:
            yield Path(folder)

    def _definitions(self, project: str | Path | None) -> list[ResourceDocument]:
        """Loads a project directory as resource documents. Returns [] if ``project`` is None."""
        return [] if project is None else as_documents(self._load([project])[0])

    def _load(self, paths: Sequence[str | Path]) -> tuple[list[Resource], list[str], list[Finding]]:
        """Returns the resources at ``paths``, the fully loaded projects, and any warnings."""
        from tondo.app.client.arguments import project_paths
        from tondo.app.projects.service.loading.paths import load_paths

        return load_paths(project_paths(paths), self._applied_views())

    def _encode_resources(self, resources: list[Resource]) -> Sequence[Resource | ResourceDocument]:
        """Converts resources to the format that operations accept."""
        return as_documents(resources)

    def _audit_failure(
        self, kind: str, name: str, action: str, summary: str = ""
    ) -> AbstractContextManager[None]:
        """Returns a context manager that audits client-side errors. A no-op for remote clients."""
        return nullcontext()


def as_documents(resources: Sequence[Resource]) -> list[ResourceDocument]:
    """Converts unsaved resources to documents in ``tondo get -o json`` format."""
    from tondo.app.catalog.documents import to_resource_document
    from tondo.app.catalog.resources import StoredResource

    return [to_resource_document(StoredResource(each, 0, 0, 0, 0)) for each in resources]
