"""Shared CLI state: the open installation, and parsing of ``name=value`` options."""

from __future__ import annotations

import logging
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.errors import Usage
from tondo.app.installation.variables import URL_VARIABLE, remote_endpoint

if TYPE_CHECKING:
    from tondo.app.client.store import Store
    from tondo.app.installation.cluster import Cluster
    from tondo.app.installation.compose import Platform
    from tondo.app.installation.jobs.submitters import Submitter
    from tondo.features.definitions.library import Library


@dataclass(slots=True)
class _CliSession:
    command: str
    config: Path | None = None
    platform: Platform | None = None

    def local_platform(self) -> Platform:
        from tondo.app.installation.compose import open_platform
        from tondo.app.installation.current_project import detect_project

        if self.platform is None:
            self.platform = replace(open_platform(self.config), project=detect_project())
        return self.platform


_current_session: ContextVar[_CliSession] = ContextVar("tondo_session")


@contextmanager
def new_session(command: str = "this command") -> Iterator[None]:
    """Creates the context for one CLI invocation, which opens the installation at most once."""
    from tondo.app.client.display import in_cli_command

    session_token, cli_flag_token = (
        _current_session.set(_CliSession(command)),
        in_cli_command.set(True),
    )
    try:
        yield
    finally:
        _current_session.reset(session_token)
        in_cli_command.reset(cli_flag_token)


def use_config(config: Path | None) -> None:
    """Sets the settings file for the current CLI invocation."""
    _current_session.get().config = config


def platform() -> Platform:
    """Returns the current command's local platform, opening it on first use.

    Raises Forbidden in a non-operator's job, because the platform object bypasses permission
    checks.
    """

    session = _current_session.get()
    if (submitter := _effective_submitter()) is not None:
        from tondo.app.client.in_job import local_platform

        if session.platform is None:
            session.platform = local_platform(submitter, session.command, session.config)
        return session.platform
    if (endpoint := remote_endpoint()) is not None:
        message = f"this command is not available through the control API at {endpoint[0]}"
        raise Usage(message, f"Run the command on the platform's machine, or unset {URL_VARIABLE}.")
    return session.local_platform()


def current_client() -> Store:
    """Returns the client for the current command."""
    if (submitter := _effective_submitter()) is not None:
        from tondo.app.client.in_job import is_operator, open_in_job, operator_store

        if is_operator(submitter):
            return operator_store(submitter, platform())
        return open_in_job(submitter, None, None)
    if (endpoint := remote_endpoint()) is not None:
        from tondo.app.client.opening import connect

        return connect(*endpoint)
    from tondo.app.client.local import LocalTransport, local_store
    from tondo.app.client.store import Store

    session = _current_session.get()
    if session.platform is None and (cluster := _cluster_with_api(session.config)):
        from tondo.app.client.running_platform import ask_running_platform

        # Ray reads these when it is imported, which may be before the installation is opened.
        os.environ.update(cluster.environment)
        shortcut = partial(ask_running_platform, cluster)
        return Store(LocalTransport(session.local_platform, shortcut=shortcut))
    return local_store(platform())


def _cluster_with_api(config: Path | None) -> Cluster | None:
    from tondo.app.installation.cluster import running_cluster
    from tondo.app.installation.home import Home
    from tondo.app.installation.settings import load_settings

    if logging.getLogger("tondo").isEnabledFor(logging.DEBUG):
        return None  # --debug shows the log of the work, so that must happen in this process
    home = Home(load_settings(config, warns=False).home)
    home.protect()
    cluster = running_cluster(home.cluster)
    has_api = cluster and cluster.http and cluster.settings.get("http", {}).get("api") != "off"
    return cluster if has_api else None


def require_operator_in_job() -> None:
    """Raises Forbidden if called from a job that was not submitted by an operator.

    Use this to guard commands that modify the OS user's files.
    """
    from tondo.app.installation.jobs.submitters import current_submitter

    if (submitter := current_submitter()) is not None:
        from tondo.app.client.in_job import deny_operator_command, is_operator

        if not is_operator(submitter):
            deny_operator_command(submitter, _current_session.get().command)


def _effective_submitter() -> Submitter | None:
    """Returns the current job's submitter, unless ``TONDO_URL`` points to another platform."""
    from tondo.app.installation.jobs.submitters import current_submitter
    from tondo.serving.errors import Unauthorized

    endpoint = remote_endpoint()
    try:
        submitter = current_submitter()
    except Unauthorized:
        if endpoint and endpoint[1]:  # a job's daemon with a key of its own
            return None
        raise
    return (
        submitter
        if submitter and (endpoint is None or submitter.is_platform_url(endpoint[0]))
        else None
    )


def load_library(project: Path | None) -> Library:
    """Returns the definitions in a project directory, or the applied definitions by default."""
    installation = platform()
    if project is None:
        return installation.library()
    from tondo.app.projects.apply import preview_library

    return preview_library(installation, project)


def parse_pairs(pairs: Sequence[str], option: str) -> dict[str, str]:
    """Parses ``name=value`` strings into a dict. Raises Usage for invalid input."""
    values = {}
    for pair in pairs:
        name, separator, value = pair.partition("=")
        if not (name and separator):
            raise Usage(f"{option} {pair!r} is not a name=value pair", f"Use {option} name=value.")
        if name in values:
            raise Usage(f"{option} sets {name!r} twice", "Pass each name once.")
        try:
            pair.encode()
        except UnicodeEncodeError:
            message = f"{option} {name!a}: the value is not valid UTF-8"
            raise Usage(message, "Set the terminal to UTF-8.") from None
        values[name] = value
    return values
