"""Identifies a job's submitter, and authenticates the job to the control API.

A job gets a signed description of its submitter in an environment variable, which its subprocesses
and Ray tasks inherit. The value is not a credential, so Ray may show it: the control API also needs
a second signature, which only processes that can read the platform's home can compute.

A process that descends from a job but cannot find that value is refused (see process_mark.py).

This prevents mistakes, not attacks. A job runs as the platform's user, and can read all its files.
"""

from __future__ import annotations

import hmac
import os
from base64 import urlsafe_b64decode, urlsafe_b64encode
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from functools import cache
from pathlib import Path
from secrets import token_hex
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import orjson
import psutil

from tondo.app.access.keys import exclusive_file_lock
from tondo.app.access.private_urls import LOOPBACK_HOSTS
from tondo.app.access.roles import ALL_PROJECTS, KEY_PREFIX, Identity, Role, caller
from tondo.app.errors import SettingsError, Unavailable
from tondo.app.installation.cluster import current_ray_job_id, job_variable
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.process_mark import MARK_SCRIPT, is_marked, marking_variables
from tondo.app.installation.other_nodes import job_secret_file, sync_home
from tondo.app.installation.variables import SUBMITTER_VARIABLE
from tondo.features.system.files import write_private_file
from tondo.serving.errors import Unauthorized

if TYPE_CHECKING:
    from tondo.app.installation.stores.metadata import MetadataStores

TOKEN_PREFIX = "tondo-job."
"""The prefix of a job's bearer token."""
AUTOMATION_PREFIXES = ("Schedule/", "Rule/", "Source/", "Deployment/", "Adapter/")
"""Name prefixes of the resources that run a project's code automatically."""
_SEAL_PURPOSE, _PROOF_PURPOSE = "seal", "proof"
JOBS_ADDRESS_VARIABLE, _SERVE_ADDRESS_VARIABLE = "RAY_API_SERVER_ADDRESS", "RAY_DASHBOARD_ADDRESS"
"""The variables that set the server address for Ray's job client and the Serve CLI."""
_KEEP_ENVIRONMENT_VARIABLE = "SPT_NOENV"
"""Stops a Ray worker's title from overwriting the environment that its subprocesses look up."""
_JOB_CLIENT_SCHEME = "tondo.app.installation.jobs.clients://"
_SERVE_DENIED_MESSAGE = (
    "Serve's commands need the operator role. In a job, deploy models with: tondo deploy"
)
"""An error message set as the dashboard address, so that the Serve CLI prints it and fails."""


@dataclass(frozen=True, slots=True)
class DelegatedIdentity(Identity):
    """A caller's identity, plus the details that jobs need to act on the caller's behalf.

    ``groups`` lists the user's identity provider groups. ``job`` is the id of the calling Ray job,
    if any.
    """

    groups: tuple[str, ...] = ()
    job: str = ""


@dataclass(frozen=True, slots=True)
class Submitter:
    """The API key, user, schedule or rule on whose behalf a job runs.

    Roles are looked up on every use. ``key_created_at`` distinguishes keys that reuse a name.
    ``url`` is the control API's in-cluster address, and ``host`` is the address the submitter
    connected to, if known. ``dashboard`` is the Ray dashboard URL, or empty to auto-detect it.
    """

    name: str
    home: str
    url: str
    job: str = ""
    project: str = ""
    was_operator: bool = False
    key_created_at: int | None = None
    groups: tuple[str, ...] = ()
    host: str = ""
    dashboard: str = ""

    def is_platform_url(self, url: str) -> bool:
        """Returns whether a URL points to the platform that is running the job."""
        with suppress(ValueError):
            target_url, api_url = urlsplit(url), urlsplit(self.url)
            is_same_server = (
                target_url.hostname in (*LOOPBACK_HOSTS, api_url.hostname)
                and target_url.port == api_url.port
            )
            return is_same_server or bool(self.host and target_url.netloc == self.host)
        return False


def current_submitter() -> Submitter | None:
    """Returns the submitter of the job that this process belongs to, or None.

    Raises Unauthorized in a job's process that has lost it.
    """
    signed_value = _signed_submitter()
    return _decode_submitter(signed_value.partition(".")[0]) if signed_value else None


def current_job_id() -> str:
    """Returns the ID of the Ray job running this process or making this API call, or ""."""
    identity = caller.get()
    if isinstance(identity, DelegatedIdentity):
        return identity.job
    submitter = current_submitter()
    return submitter.job if submitter else current_ray_job_id()


def resolve_submitter(
    platform: MetadataStores, identity: Identity | None, project: str
) -> Submitter | None:
    """Returns the submitter for a job started by ``identity``, defaulting to the current submitter.

    Returns None for a local user, or if access control is disabled. Raises
    Unauthorized if the caller's key has just been revoked.
    """
    parent_submitter = current_submitter()
    if identity is None or not identity.name:
        return parent_submitter and replace(parent_submitter, project=project)
    if platform.settings.http.auth == "off":
        return None
    # In a background worker, `who` has only a name and roles; the rest is in the environment.
    origin = identity if isinstance(identity, DelegatedIdentity) else parent_submitter
    origin = origin if origin and origin.name == identity.name else None
    created_at = None
    if identity.name.startswith(KEY_PREFIX):
        creation_times = {key.identity.name: key.created_at for key in platform.keys().list()}
        if (created_at := creation_times.get(identity.name)) is None:
            raise Unauthorized(f"{identity.name} was revoked or has expired", "Use a valid key.")
    cluster, http = platform.cluster(), platform.settings.http
    return Submitter(
        name=identity.name,
        home=str(platform.home.root),
        url=cluster.http if cluster else f"http://{http.host}:{http.port}",
        job=origin.job if origin else "",
        project=project,
        was_operator=identity.may(Role.OPERATOR, ALL_PROJECTS),
        key_created_at=created_at,
        groups=origin.groups if origin else (),
        dashboard=cluster.dashboard if cluster and cluster.is_managed else "",
    )


def submitter_variables(submitter: Submitter | None) -> dict[str, str]:
    """Returns the environment variables that make a process act on a submitter's behalf."""
    if submitter is None:
        return {}
    file = job_secret_file(Home(Path(submitter.home)))
    if not file.exists():
        with exclusive_file_lock(file.with_suffix(".lock")):
            if not file.exists():
                write_private_file(file, token_hex(32))
    payload = urlsafe_b64encode(orjson.dumps(asdict(submitter))).decode()
    return {
        SUBMITTER_VARIABLE: f"{payload}.{_sign(file.read_bytes(), _SEAL_PURPOSE, payload)}",
        _KEEP_ENVIRONMENT_VARIABLE: "1",
        **marking_variables(),
        JOBS_ADDRESS_VARIABLE: _JOB_CLIENT_SCHEME + (submitter.dashboard or "auto"),
        **({} if submitter.was_operator else {_SERVE_ADDRESS_VARIABLE: _SERVE_DENIED_MESSAGE}),
    }


def is_set_by_platform(name: str, value: object) -> bool:
    """Returns whether a job's environment variable was set by Tondo rather than the user."""
    return name in (SUBMITTER_VARIABLE, _KEEP_ENVIRONMENT_VARIABLE) or str(value).startswith(
        (_JOB_CLIENT_SCHEME, _SERVE_DENIED_MESSAGE, MARK_SCRIPT)
    )


def inherited_variables() -> dict[str, str]:
    """Returns the variables that propagate the current submitter to a non-child process."""
    signed_value = _signed_submitter()
    return {SUBMITTER_VARIABLE: signed_value, **marking_variables()} if signed_value else {}


def job_token() -> str:
    """Returns the current job's bearer token. Raises Unavailable if the signing key is missing."""
    signed_value = _signed_submitter()
    home = Home(Path(_decode_submitter(signed_value.partition(".")[0]).home))
    if not job_secret_file(home).exists():
        sync_home(home)
    try:
        secret = job_secret_file(home).read_bytes()
    except FileNotFoundError:
        message = "cannot authenticate the job: the platform's files are not available on this node"
        raise Unavailable(
            message, "Call tondo.open() in the task first, or use the driver."
        ) from None
    return f"{TOKEN_PREFIX}{signed_value}.{_sign(secret, _PROOF_PURPOSE, signed_value)}"


def verify_token(home: Home, token: str) -> Submitter:
    """Verifies a job's bearer token and returns its submitter. Raises Unauthorized if invalid."""
    signed_value, _, proof = token.removeprefix(TOKEN_PREFIX).rpartition(".")
    payload, _, seal = signed_value.partition(".")
    with suppress(FileNotFoundError):
        secret = job_secret_file(home).read_bytes()
        expected_signature = (
            f"{_sign(secret, _SEAL_PURPOSE, payload)}.{_sign(secret, _PROOF_PURPOSE, signed_value)}"
        )
        if hmac.compare_digest(f"{seal}.{proof}".encode(), expected_signature.encode()):
            return _decode_submitter(payload)
    hint = f"Resubmit the job without overriding {SUBMITTER_VARIABLE}."
    raise Unauthorized("the job's credentials are not valid", hint)


def _signed_submitter() -> str:
    signed_value = job_variable(SUBMITTER_VARIABLE) or _read_ancestor_submitter()
    if not signed_value and is_marked():
        raise Unauthorized(
            "this process was started by a job, but has lost the job's identity",
            f"Pass {SUBMITTER_VARIABLE} on to it, or give it a key: set TONDO_URL and "
            "TONDO_API_KEY for commands, or call tondo.connect(url, key).",
        )
    return signed_value


@cache
def _read_ancestor_submitter() -> str:
    """Reads the signed submitter from the nearest ancestor process's environment.

    This covers subprocesses that were started with an empty environment.
    """
    with suppress(psutil.Error):
        # The leader of its process group remains when the process in between has ended.
        for pid in (*(each.pid for each in psutil.Process().parents()), os.getpgrp()):
            with suppress(psutil.Error, OSError):  # it has exited, or belongs to another user
                if signed_value := psutil.Process(pid).environ().get(SUBMITTER_VARIABLE):
                    return str(signed_value)
    return ""


def _sign(secret: bytes, purpose: str, text: str) -> str:
    return hmac.new(secret, f"{purpose}:{text}".encode(), "sha256").hexdigest()


def _decode_submitter(payload: str) -> Submitter:
    try:
        data = orjson.loads(urlsafe_b64decode(payload))
        return Submitter(**{**data, "groups": tuple(data["groups"])})
    except ValueError, TypeError, KeyError:
        message = f"the environment variable {SUBMITTER_VARIABLE} is not valid"
        raise SettingsError(
            message, "Unset it. Tondo sets it automatically for each job."
        ) from None
