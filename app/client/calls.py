"""How an installation is asked: here, or over its control API."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory
from types import FunctionType
from typing import TYPE_CHECKING, Any, TypeVar

from tondo.app.client.results import Result
from tondo.features.system.boundary import boundary
from tondo.features.system.progress import Advance, no_progress

if TYPE_CHECKING:
    from tondo.app.catalog.resources import Resource
    from tondo.app.catalog.results import (
        ResourceDocument,
    )
    from tondo.app.operations.declaring import Operation
    from tondo.features.definitions.views import FeatureView

R = TypeVar("R")


class Calls(ABC):
    """Runs operations, here or elsewhere. The public methods of subclasses raise TondoErrors."""

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name, method in list(vars(cls).items()):
            if isinstance(method, FunctionType) and not name.startswith("_"):
                setattr(cls, name, boundary(method))

    @abstractmethod
    def _do(self, operation: Operation[..., R], **arguments: Any) -> R:
        """Runs an operation; its body may be given as a dictionary."""

    def _look(self, operation: Operation[..., R], **arguments: Any) -> R:
        """Runs one that only reads, and waits for an installation that restarts."""
        return self._do(operation, **arguments)

    @abstractmethod
    def _begin(self, operation: Operation[..., Any], **arguments: Any) -> Any:
        """The same, but begins one that takes long, and returns the id of its ``work``."""

    @abstractmethod
    def _work(
        self,
        operation: Operation[..., R],
        title: str,
        *,
        files: Mapping[str, Any] | None = None,
        out: str | Path = "",
        **arguments: Any,
    ) -> R:
        """Runs one that may take minutes, and shows its progress under a title.

        ``files`` are fields of its request with tables in memory or paths, and ``out`` is the file
        that it makes.
        """

    @abstractmethod
    def start_training(
        self, model: str, request: Mapping[str, Any], project: str | Path | None = None
    ) -> str:
        """Starts a run, given the other fields of the route ``POST /runs``; returns its id."""

    @abstractmethod
    def await_training(self, run: str, advance: Advance = no_progress) -> Result:
        """Waits for a run that was started, and returns it. Raises the reason if it failed."""

    @abstractmethod
    def _known_views(self) -> Sequence[FeatureView]:
        """The applied views, with their earlier versions."""

    @contextmanager
    def _scratch(self) -> Iterator[Path]:
        """A temporary folder for tables, which are as private as the data."""
        with TemporaryDirectory() as folder:
            yield Path(folder)

    def _definitions(self, project: str | Path | None) -> list[ResourceDocument]:
        """The definitions in a project's folder, if one is given, as documents."""
        return [] if project is None else as_documents(self._load([project])[0])

    def _load(self, paths: Sequence[str | Path]) -> tuple[list[Resource], list[str], list[str]]:
        """The resources at some paths, the projects that were loaded whole, and warnings."""
        from tondo.app.client.arguments import project_paths
        from tondo.app.projects.service.loading.paths import load_paths

        return load_paths(project_paths(paths), self._known_views())

    def _encode(self, resources: list[Resource]) -> Sequence[Resource | ResourceDocument]:
        """Resources in the form in which they reach an operation."""
        return as_documents(resources)

    def _audit_failure(
        self, kind: str, name: str, action: str, what: str = ""
    ) -> AbstractContextManager[None]:
        """Records an error that stops a change before its operation, if the audit log is local."""
        return nullcontext()


def as_documents(resources: Sequence[Resource]) -> list[ResourceDocument]:
    """Resources that are not stored yet, in the form of ``tondo get -o json``."""
    from tondo.app.catalog.documents import document_of
    from tondo.app.catalog.resources import Stored

    return [document_of(Stored(each, 0, 0, 0, 0)) for each in resources]
