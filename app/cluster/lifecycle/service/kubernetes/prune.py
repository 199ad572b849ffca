"""The chart's Job, which removes old Ray clusters after an upgrade, a rollback or an uninstall."""

from __future__ import annotations

import argparse
import os
import ssl
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx

_ACCOUNT_DIR = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_POLL_S = 2
_HEAD_GROUP, _SERVING_GROUP = "headgroup", "serving"


@dataclass(frozen=True, slots=True)
class Release:
    """The Ray clusters of one release, accessed with the credentials in ``account_dir``."""

    name: str
    client: httpx.Client
    account_dir: Path

    def ready_groups(self) -> dict[str, set[str]]:
        """Returns, for each Ray cluster, the groups that have a ready pod."""
        clusters = self._request("GET", "apis/ray.io/v1", "rayclusters")["items"]
        groups: dict[str, set[str]] = {
            cluster["metadata"]["name"]: set() for cluster in clusters if self._owns(cluster)
        }
        selector = f"app.kubernetes.io/instance={self.name}"
        for pod in self._request("GET", "api/v1", f"pods?labelSelector={selector}")["items"]:
            labels = pod["metadata"]["labels"]
            if labels.get("ray.io/cluster") in groups and _is_ready(pod):
                groups[labels["ray.io/cluster"]].add(labels["ray.io/group"])
        return groups

    def delete(self, cluster: str) -> None:
        """Starts to delete a Ray cluster and its pods."""
        print(f"deleting RayCluster {cluster}", flush=True)
        self._request("DELETE", "apis/ray.io/v1", f"rayclusters/{cluster}")

    def _owns(self, cluster: Mapping[str, Any]) -> bool:
        labels = {"app.kubernetes.io/instance": self.name, "app.kubernetes.io/part-of": "tondo"}
        return bool(cluster["metadata"].get("labels", {}).items() >= labels.items())

    def _request(self, method: str, api: str, path: str) -> Any:
        namespace = (self.account_dir / "namespace").read_text().strip()
        token = (self.account_dir / "token").read_text().strip()  # Kubernetes rotates it
        url, headers = f"{api}/namespaces/{namespace}/{path}", {"Authorization": f"Bearer {token}"}
        response = self.client.request(method, url, headers=headers)
        if (method, response.status_code) != ("DELETE", httpx.codes.NOT_FOUND):
            response.raise_for_status()
        return response.json()


def _is_ready(pod: Mapping[str, Any]) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def prune(release: Release, keep: str | None, *, overlap: bool) -> None:
    """Deletes the release's Ray clusters other than ``keep``, and waits until they are gone.

    With ``overlap``, those with a ready pod stay until ``keep`` is up. Exits with an error if
    ``keep`` does not exist.
    """
    groups = _ready_groups(release, keep)
    others = groups.keys() - {keep}  # not the clusters of later upgrades
    # What a failed upgrade has left goes first, or it could take the room or the platform.
    in_use = {name for name in others if overlap and groups[name]}
    for name in sorted(others - in_use):
        release.delete(name)
    if keep:
        print(f"waiting for the head and a serving pod of RayCluster {keep}", flush=True)
        while not _ready_groups(release, keep)[keep] >= {_HEAD_GROUP, _SERVING_GROUP}:
            time.sleep(_POLL_S)
    for name in sorted(in_use):
        release.delete(name)
    # A rollback may need the name again, and KubeRay's cleanup of Redis needs the service account.
    while others & release.ready_groups().keys():
        time.sleep(_POLL_S)


def _ready_groups(release: Release, keep: str | None) -> dict[str, set[str]]:
    groups = release.ready_groups()
    if keep and keep not in groups:
        raise SystemExit(f"RayCluster {keep} not found. Run the upgrade again.")
    return groups


def main() -> None:
    """Runs the Job against the API server of the pod's cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release")
    parser.add_argument("--keep")
    parser.add_argument("--overlap", action="store_true")
    parser.add_argument("--account-dir", type=Path, default=_ACCOUNT_DIR)
    options = parser.parse_args()
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    # Python 3.13's default context rejects the CAs of many older clusters.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(options.account_dir / "ca.crt")
    url = httpx.URL(scheme="https", host=host, port=port)
    with httpx.Client(base_url=url, verify=context, timeout=60, trust_env=False) as client:
        release = Release(options.release, client, options.account_dir)
        prune(release, options.keep, overlap=options.overlap)


if __name__ == "__main__":
    main()
