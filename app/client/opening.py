"""The Python API's entry points, ``tondo.open()`` and ``tondo.connect()``."""

from __future__ import annotations

import logging
import os
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from tondo.app.client.store import Store
from tondo.app.errors import Usage
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.jobs.submitters import current_submitter
from tondo.features.system.boundary import boundary

if TYPE_CHECKING:
    from tondo.app.client.http import HttpTransport

__all__ = ["Store", "connect", "open"]

_log = logging.getLogger("tondo.connection")


@boundary
def open(
    home: str | os.PathLike[str] | None = None, *, config: Path | None = None, project: str = ""
) -> Store:
    """Opens a local installation.

    Inside a job, the client acts as the job's submitter.

    Args:
        home: The home directory. Defaults to ``TONDO_HOME``, then ``.tondo``.
        config: A settings file that overrides the defaults. While the platform is running,
            the settings that it was started with apply.
        project: The project that names and objects belong to. Defaults to ``TONDO_PROJECT``, then
            the project of the working directory.
    """
    from tondo.app.client.local import local_store
    from tondo.app.installation.compose import open_platform

    config = None if config is None else Path(config)
    if (submitter := current_submitter()) is not None:
        from tondo.app.client.in_job import open_in_job

        return open_in_job(submitter, None if home is None else Path(home), config, project)
    platform = open_platform(config, None if home is None else Path(home))
    return local_store(replace(platform, project=project or detect_project()))


@boundary
def connect(url: str, key: str = "", *, project: str = "") -> Store:
    """Connects to a remote installation through its control API.

    Args:
        url: The installation's URL, such as ``https://tondo.example.com``.
        key: An API key. Defaults to your ``tondo login`` credentials or, inside a job, the
            submitter's identity. A job needs a key to reach any other platform.
        project: The project that names and objects belong to. Defaults to ``TONDO_PROJECT``, then
            the project of the working directory.
    """
    return Store(http_transport(url, key, project))


def http_transport(url: str, key: str = "", project: str = "") -> HttpTransport:
    """Returns the transport of ``connect``."""
    from tondo.app.access.private_urls import is_secure_url
    from tondo.app.client.connection import Connection
    from tondo.app.client.http import HttpTransport

    submitter = None if key else current_submitter()
    if submitter is None:
        if key and not is_secure_url(url):
            _log.warning("Sending the API key unencrypted to %s. Use https:// if available.", url)
        return HttpTransport(Connection(url.rstrip("/"), key, project or detect_project()))
    if not submitter.is_platform_url(url):  # this machine's saved logins belong to another user
        message = f"an API key is required to connect to {url} from a job"
        raise Usage(
            message, "Pass a key. For the job's own platform, use tondo.open() without TONDO_URL."
        )
    from tondo.app.client.in_job import JobTransport

    return JobTransport(submitter, project)
