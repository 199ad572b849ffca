"""Starts and restarts the platform with its control API."""

from __future__ import annotations

from functools import partial
from typing import Any

from tondo.app.api.services import replace_running_services, resume_services
from tondo.app.backup.rewriting import erase_in_backups
from tondo.app.erasure import job
from tondo.app.erasure.proof import write_proof
from tondo.app.lifecycle import up as lifecycle
from tondo.app.platform.cluster import Cluster
from tondo.app.platform.compose import Platform
from tondo.features.library import Library
from tondo.features.subject import Subject


def up(platform: Platform, address: str | None, report: lifecycle.Report) -> str:
    """Starts what is not running yet; see ``lifecycle.up``."""
    return _with_services(platform, lifecycle.up(platform, address, report, _serve_api), "tondo up")


def restart(platform: Platform, report: lifecycle.Report) -> str:
    """Replaces the processes of a running platform; see ``lifecycle.restart``."""
    summary = lifecycle.restart(platform, report, _serve_all)
    return _with_services(platform, summary, "tondo restart")


def erase(
    platform: Platform, library: Library, subject: Subject, report: lifecycle.Report
) -> dict[str, Any]:
    """Erases an entity; see ``erasure.job.erase``. If the platform runs, predictions continue."""
    work = partial(job.erase, platform, library, subject, report)
    proofs: list[dict[str, Any]] = []
    if platform.cluster() is None:
        with lifecycle.locked(platform, "tondo features erase"):
            proofs.append(work())
    else:
        lifecycle.restart(platform, report, _serve_all, lambda forget: proofs.append(work(forget)))

    def erase_then(former: Platform) -> dict[str, Any]:
        return job.erase(former, library, subject, report)

    backups = erase_in_backups(platform, erase_then, report)
    if not backups:
        return proofs[0]
    nothing = proofs[0].pop("nothingToDo") and not any(row["rows"] for row in backups)
    proof = {**proofs[0], "backups": backups}
    write_proof(platform.home.erasures, proof)
    return {**proof, "nothingToDo": nothing}


def _serve_all(platform: Platform, cluster: Cluster) -> None:
    _serve_api(platform, cluster)
    replace_running_services(platform, cluster)


def _with_services(platform: Platform, summary: str, command: str) -> str:
    """Resumes the optional services, and adds what happened to the summary of a command."""
    with lifecycle.locked(platform, command):
        lines = resume_services(platform)
    if lines:
        summary = summary.replace(lifecycle.NOTHING_TO_DO, "already up", 1)
    return "\n".join([summary, *lines])


def _serve_api(platform: Platform, cluster: Cluster) -> None:
    # Ray reads its settings when it is imported, and only now are they known.
    from tondo.app.api.on_ray import serve_api

    http = platform.settings.http
    if http.api != "off":
        serve_api(cluster, is_on_demand=http.api == "auto" and http.is_local)
