"""How a client reaches a platform: in this process, or through the control API."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

if TYPE_CHECKING:
    from tondo.app.access.roles import Identity
    from tondo.app.catalog.resources import Resource
    from tondo.app.catalog.results import ChangeSet, ResourceDocument
    from tondo.app.client.declarations import Declaration
    from tondo.app.governance.audit import WatchedChange
    from tondo.app.installation.compose import Platform
    from tondo.app.models.runs import RunDetails, RunMethods
    from tondo.app.operations.declaring import AnyOperation
    from tondo.features.definitions.views import FeatureView
    from tondo.features.system.progress import ProgressCallback

PlatformCommand = Literal["up", "restart", "down"]


class Transport(ABC):
    """All that differs between a local and a remote client."""

    is_local: bool

    @abstractmethod
    def run(self, operation: Declaration, arguments: Mapping[str, Any]) -> Any:
        """Runs an operation and returns its result. The request body is a dict."""

    @abstractmethod
    def run_long(
        self,
        operation: Declaration,
        arguments: Mapping[str, Any],
        files: Mapping[str, Any],
        advance: ProgressCallback,
    ) -> Any:
        """Runs a long operation to completion. ``files`` maps request fields to tables or paths."""

    @abstractmethod
    def start(self, operation: AnyOperation, **arguments: Any) -> Any:
        """Runs an operation. A long one is only started, and the result has its ``work`` ID."""

    def retrying[R](self, read: Callable[[], R]) -> R:
        """Calls a read-only method, again and again while the platform restarts."""
        return read()

    @abstractmethod
    def watch(self, since: str) -> Iterator[WatchedChange]:
        """Streams changes as they happen."""

    @abstractmethod
    def current_project(self) -> str:
        """Returns the project in which names are looked up, or "" if there is none."""

    @abstractmethod
    def with_stored_names(self) -> Transport:
        """Returns a transport that takes stored names instead of project-relative names."""

    @abstractmethod
    def applied_views(self) -> Sequence[FeatureView]:
        """Returns all applied feature views, including earlier versions."""

    @abstractmethod
    def encode_resources(self, resources: list[Resource]) -> Sequence[Resource | ResourceDocument]:
        """Converts resources to the format that operations accept."""

    @abstractmethod
    def upload_model_code(self, resources: Sequence[Any], planned: ChangeSet) -> None:
        """Makes the code of the models that a plan changes available to the platform."""

    @abstractmethod
    def scratch_directory(self) -> AbstractContextManager[Path]:
        """Returns a private temporary folder for tables."""

    def audit_failure(
        self, kind: str, name: str, action: str, summary: str = ""
    ) -> AbstractContextManager[None]:
        """Audits the errors of work that is done before an operation is called, if it can."""
        return nullcontext()

    @abstractmethod
    def direct_access(self, action: str) -> tuple[Platform, Identity]:
        """Returns the platform and the caller, for work that reads its files. Raises Usage."""

    @abstractmethod
    def operate(self, command: PlatformCommand) -> None:
        """Starts or stops the platform's processes. Raises Usage or Forbidden."""

    @abstractmethod
    def training_code(
        self, store: RunMethods, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        """Returns a local project's path or an upload's ID, or "" to use the platform's code."""

    @abstractmethod
    def local_training_reason(
        self, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        """Returns the reason to train in this process, or "" to start a Ray job."""

    @abstractmethod
    def training_platform(self) -> Platform:
        """Returns the platform for a run in this process. Raises Usage if its data is elsewhere."""

    @abstractmethod
    def wait_for_run(self, store: RunMethods, run: str, advance: ProgressCallback) -> RunDetails:
        """Waits for the Ray job of a run that was just started."""


def as_documents(resources: Sequence[Resource]) -> list[ResourceDocument]:
    """Converts unsaved resources to documents in ``tondo get -o json`` format."""
    from tondo.app.catalog.documents import to_resource_document
    from tondo.app.catalog.resources import StoredResource

    return [to_resource_document(StoredResource(each, 0, 0, 0, 0)) for each in resources]
