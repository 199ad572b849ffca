"""The transport of ``tondo.open()``, which runs operations in this process."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.app.client.display import as_result
from tondo.app.client.input_files import prepare_input_files, scratch_directory
from tondo.app.client.store import Store
from tondo.app.client.transport import PlatformCommand, Transport
from tondo.app.errors import BadInput
from tondo.app.terminal.progress import progress
from tondo.features.values.frozen import ByValue

if TYPE_CHECKING:
    from tondo.app.access.roles import Identity
    from tondo.app.catalog.resources import Resource
    from tondo.app.catalog.results import ChangeSet
    from tondo.app.client.declarations import Declaration
    from tondo.app.governance.audit import WatchedChange
    from tondo.app.installation.compose import Platform
    from tondo.app.models.runs import RunDetails, RunMethods, RunRequest
    from tondo.app.operations.declaring import AnyOperation
    from tondo.features.definitions.views import FeatureView
    from tondo.features.system.progress import ProgressCallback

Shortcut = Callable[["Declaration", Mapping[str, Any]], Any]
"""Answers an operation without the platform being opened, or raises LookupError."""


def local_store(platform: Platform) -> Store:
    """Returns a client for a platform that is open."""
    return Store(LocalTransport(lambda: platform))


class LocalTransport(Transport):
    """Direct access to an installation's files, with the operator role.

    Args:
        open_platform: Called on first use.
        check_access: Called on every use, and raises if the right to it has been lost.
        shortcut: Tried first, for as long as the platform has not been opened.
    """

    is_local = True

    def __init__(
        self,
        open_platform: Callable[[], Platform],
        check_access: Callable[[], None] = lambda: None,
        shortcut: Shortcut | None = None,
    ) -> None:
        self._open, self._check_access, self._shortcut = open_platform, check_access, shortcut
        self._opened: Platform | None = None

    def __repr__(self) -> str:
        return f"tondo.open({str(self.platform.home.root)!r})"

    @property
    def platform(self) -> Platform:
        """The installation."""
        self._check_access()
        if self._opened is None:
            self._opened = self._open()
        return self._opened

    def run(self, operation: Declaration, arguments: Mapping[str, Any]) -> Any:
        if self._shortcut and self._opened is None:
            with suppress(LookupError):
                return self._shortcut(operation, arguments)
        for value in arguments.values():
            if isinstance(value, ByValue) and (name := getattr(value, "name", "")):
                raise BadInput(f"expected a name, not a {type(value).__name__}", f"Pass {name!r}.")
        platform, caller = self.direct_access("")
        if operation.route.method != "GET":  # or a store would create it, with the umask's mode
            platform.home.make()
        return operation.load().call(platform, caller, **arguments)

    def run_long(
        self,
        operation: Declaration,
        arguments: Mapping[str, Any],
        files: Mapping[str, Any],
        advance: ProgressCallback,
    ) -> Any:
        arguments, body = {**arguments, "advance": advance}, operation.route.body
        with prepare_input_files(operation.route, files, self.platform.home.root) as paths:
            if paths:
                arguments[body] = {**arguments[body], **paths}
            if "out" in arguments:
                arguments["out"] = str(arguments["out"])
            return self.run(operation, arguments)

    def start(self, operation: AnyOperation, **arguments: Any) -> Any:
        from tondo.app.operations.worker import start_operation

        platform, caller = self.direct_access("")
        return start_operation(
            platform, caller, operation, **operation.named(platform, caller, **arguments)
        )

    def watch(self, since: str) -> Iterator[WatchedChange]:
        from tondo.app.governance.audit import follow

        return map(as_result, follow(self.platform, since))

    def current_project(self) -> str:
        from tondo.app.catalog.names import STORED

        return "" if self.platform.project == STORED else self.platform.project

    def with_stored_names(self) -> LocalTransport:
        from tondo.app.catalog.names import STORED

        return LocalTransport(lambda: replace(self.platform, project=STORED), self._check_access)

    def applied_views(self) -> Sequence[FeatureView]:
        return self.platform.all_view_versions()

    def encode_resources(self, resources: list[Resource]) -> list[Resource]:
        return resources  # preserves file paths for error messages and training runs

    def upload_model_code(self, resources: Sequence[Any], planned: ChangeSet) -> None:
        """The platform reads the code itself."""

    def scratch_directory(self) -> AbstractContextManager[Path]:
        return scratch_directory(self.platform.home.root)

    def audit_failure(
        self, kind: str, name: str, action: str, summary: str = ""
    ) -> AbstractContextManager[None]:
        from tondo.app.installation.audit_log.record import audit_failures

        return audit_failures(self.platform, kind, name, action, summary)

    def direct_access(self, action: str) -> tuple[Platform, Identity]:
        from tondo.app.operations.declaring import local_identity

        platform = self.platform
        return platform, local_identity(platform.project)

    def operate(self, command: PlatformCommand) -> None:
        from tondo.app.cluster.lifecycle import restart, up
        from tondo.app.installation.compose import open_platform

        platform = self.platform
        with progress(command) as on_progress:
            if command == "up":
                up(platform, None, on_progress)
                # It now has the settings that it was started with.
                reopened = open_platform(None, platform.home.root)
                self._opened = replace(reopened, project=platform.project)
            elif command == "restart":
                restart(platform, on_progress)
            else:
                from tondo.app.cluster.lifecycle import down

                down(platform, on_progress)

    def training_code(
        self, store: RunMethods, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        from tondo.app.models.runs import resolve_project

        if "definitions" in request:
            return str(project)
        run_request = self._run_request(model, request, project)
        return str(resolve_project(self.platform, run_request).project or "")

    def local_training_reason(
        self, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> str:
        from tondo.app.models.runs import local_training_reason

        if request.get("search", {}).get("resume"):
            return ""  # a resumed search runs the way it was started
        return local_training_reason(self.platform, self._run_request(model, request, project))

    def training_platform(self) -> Platform:
        return self.platform

    def wait_for_run(self, store: RunMethods, run: str, advance: ProgressCallback) -> RunDetails:
        from tondo.app.models.runs import follow

        follow(self.platform, run, advance)
        return store.run(run)

    def _run_request(
        self, model: str, request: Mapping[str, Any], project: str | Path | None
    ) -> RunRequest:
        from tondo.app.models.runs import Training, build_run_request
        from tondo.app.operations.declaring import validate_body

        body = validate_body(Training, {**request, "family": model})
        return build_run_request(
            self.platform, body, model, None if project is None else Path(project)
        )
