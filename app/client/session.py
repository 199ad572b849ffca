"""What the commands share: the open installation, and parsing of ``name=value`` options."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.errors import Usage

if TYPE_CHECKING:
    from tondo.app.client.local import Store
    from tondo.app.client.remote import Remote
    from tondo.app.installation.compose import Platform
    from tondo.app.installation.jobs.submitters import Submitter
    from tondo.features.definitions.library import Library


@dataclass(slots=True)
class _Session:
    command: str
    config: Path | None = None
    platform: Platform | None = None


_current: ContextVar[_Session] = ContextVar("tondo_session")


@contextmanager
def new_session(command: str = "this command") -> Iterator[None]:
    """One run of a command, which opens the installation at most once."""
    from tondo.app.client.display import has_notes

    token, noted = _current.set(_Session(command)), has_notes.set(True)
    try:
        yield
    finally:
        _current.reset(token)
        has_notes.reset(noted)


def use_config(config: Path | None) -> None:
    """Sets the settings file for this run."""
    _current.get().config = config


def platform() -> Platform:
    """The installation that this command works with, opened once.

    This is direct access, so it raises Forbidden in the job of anybody but an operator.
    """
    from tondo.app.installation.compose import open_platform
    from tondo.app.installation.current_project import project_here
    from tondo.app.installation.settings import URL_VARIABLE, elsewhere

    session = _current.get()
    if (submitter := _submitter()) is not None:
        from tondo.app.client.in_job import local_platform

        if session.platform is None:
            session.platform = local_platform(submitter, session.command, session.config)
        return session.platform
    if (place := elsewhere()) is not None:
        what = f"this command cannot be used over the control API of {place[0]}"
        raise Usage(what, f"Run it on the platform's machine, or unset {URL_VARIABLE}.")
    if session.platform is None:
        session.platform = replace(open_platform(session.config), project=project_here())
    return session.platform


def here() -> Store | Remote:
    """The installation that this command works with, which may be elsewhere."""
    from tondo.app.installation.settings import elsewhere

    if (submitter := _submitter()) is not None:
        from tondo.app.client.in_job import JobStore, OperatorStore, is_operator

        is_direct = is_operator(submitter)
        return OperatorStore(submitter, platform()) if is_direct else JobStore(submitter)
    if (place := elsewhere()) is not None:
        from tondo.app.client.opening import connect

        return connect(*place)
    from tondo.app.client.local import Store

    return Store(platform())


def refuse_in_job() -> None:
    """Raises Forbidden in a team's job, for commands that change files of the platform's user."""
    from tondo.app.installation.jobs.submitters import current_submitter

    if (submitter := current_submitter()) is not None:
        from tondo.app.client.in_job import is_operator, refuse

        if not is_operator(submitter):
            refuse(submitter, _current.get().command)


def _submitter() -> Submitter | None:
    """Whom this job acts for, unless ``TONDO_URL`` names another platform than its own."""
    from tondo.app.installation.jobs.submitters import current_submitter
    from tondo.app.installation.settings import elsewhere

    submitter, place = current_submitter(), elsewhere()
    return submitter if submitter and (place is None or submitter.is_at(place[0])) else None


def library(project: Path | None) -> Library:
    """The definitions to work with: those of a project directory, else the applied ones."""
    installation = platform()
    if project is None:
        return installation.library()
    from tondo.app.projects.service.applying import own_library

    return own_library(installation, project)


def pairs(texts: Sequence[str], option: str) -> dict[str, str]:
    """``k=v`` texts as a dictionary. Raises Usage for anything else."""
    values = {}
    for text in texts:
        name, equals, value = text.partition("=")
        if not (name and equals):
            raise Usage(f"{option} {text!r} is not a pair", f"Write {option} name=value.")
        if name in values:
            raise Usage(f"{option} gives {name!r} twice", "Give each name once.")
        try:
            text.encode()
        except UnicodeEncodeError:
            what = f"{option} {name!a}: the value is not valid UTF-8"
            raise Usage(what, "Set the terminal to UTF-8.") from None
        values[name] = value
    return values
