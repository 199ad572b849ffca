"""Opens an exported model file for serving."""

from __future__ import annotations

import os
import shutil
import tempfile
import weakref
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from tondo.app.access.signing import validate_public_key
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.freshness_file import parse_freshness
from tondo.app.models.registry import (
    CODE_FOLDER,
    FEATURES_FILE,
    Bundle,
    ServedAs,
    check_digest,
    open_bundle,
)
from tondo.features.online.copying.store import FeatureCopy
from tondo.features.online.freshness import Freshness
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.system.scratch_folder import scratch_folder
from tondo.features.user_code.locations import register_store
from tondo.serving.inputs.policy import ServingPolicy
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.models.slots import with_memory_estimate
from tondo.training.package.plans import package_plans, stored_views
from tondo.training.package.runtimes import FILES


class ModelFile:
    """An exported file, verified and unpacked into a private folder that lasts until ``close``.

    If any keys are ``trusted``, one of them must have signed the file. Without one, the signature
    shows only that the file is intact, so a file with Python code is refused.

    Attributes:
        features: The online features, unless the file was exported without them.
        exported_at: When they were last current (UTC µs).
        time_column: The name of the time in the training rows, if it is known.
        views: The names of the online views that the model needs.
        has_code: Whether it has Python functions or a Python model.
        scratch_folder: A temporary folder that the file cannot put anything into.
        held: Why the version failed its gates, if it did.
    """

    def __init__(self, path: Path, trusted: Collection[str] = ()) -> None:
        trusted_keys = {*map(validate_public_key, trusted)}
        if not path.is_file():
            raise NotFound(f"file {path} not found", "Create it with tondo models export.")
        # If this process is killed, the next one removes its scratch folder.
        root = Path(tempfile.mkdtemp(prefix="export-", dir=scratch_folder()))
        self.folder, self.scratch_folder = root / "unpacked", root / "scratch"
        self._remove = weakref.finalize(self, _remove_folder, root, os.getpid())
        try:
            with open_bundle(path) as bundle:
                self.has_code = _has_code(bundle)
                _check_signer(bundle, trusted_keys)
                self._unpack(bundle)
        except BaseException:
            self._remove()
            raise

    def desired_state(self, name: str = "") -> DesiredState:
        """Returns the state that serves the file: under ``name``, or as it was deployed."""
        whole = next((each for each in self._served if not each["part"]), None)
        served = self._served
        if name:
            served = [{**(whole or self._served[0]), "name": name}]
        return DesiredState(
            models=tuple(self.desired_model(each["name"], each["part"]) for each in served),
            policies=tuple(
                replace(ServingPolicy(**each["policy"]), model=each["name"]) for each in served
            ),
            projects={
                subject: each["project"] or self.family.rpartition(".")[0]
                for each in served
                for subject in (f"models/{each['name']}", f"features/{self._service}")
            },
        )

    def desired_model(self, name: str, part: str = "") -> DesiredModel:
        """Returns the model, or one of its parts, pinned in memory under a name."""
        path, digest = self.folder / "package" / part, "/".join(filter(None, (self._digest, part)))
        return with_memory_estimate(DesiredModel(name, self.version, str(path), digest, tier=1))

    def freshness(self, max_age: int) -> LatestFreshness | None:
        """Returns what tells when the file's features are stale, if it has any."""
        if self.features is None:
            return None
        freshness = Freshness(self._freshness, self.exported_at, max_age)
        return LatestFreshness(freshness, knows_sources=bool(self._freshness))

    def close(self) -> None:
        """Removes the unpacked files."""
        if self.features is not None:
            self.features.close()
        self._remove()

    def _unpack(self, bundle: Bundle) -> None:
        version, serving = bundle.record["version"], bundle.record.get("serving")
        self.family, self.version = str(version["family"]), int(version["version"])
        self.signer, self.held, self._digest = (
            bundle.signer,
            bundle.record["held"],
            version["digest"],
        )
        self._service = str(version["service"])
        bundle.extract(self.folder, with_features=True)
        if serving is None:
            check_digest(self.folder, "package", self._digest)
        policy = ServingPolicy(self.family, self.family).data()
        by_family: ServedAs = {"name": self.family, "part": "", "policy": policy, "project": ""}
        self._served = serving["models"] if serving else [by_family]
        self.exported_at = serving["exported_at"] if serving else 0
        self.time_column = serving.get("time_column", "") if serving else ""
        self._freshness = parse_freshness(serving.get("freshness", {})) if serving else {}
        views = stored_views(package_plans(self.folder / "package")).values()
        self.views = sorted({view.name for view in views})
        self.features = (
            FeatureCopy(self.folder / FEATURES_FILE, is_frozen=True) if serving else None
        )
        # The connection keeps it readable, and a killed process leaves no personal data behind.
        (self.folder / FEATURES_FILE).unlink(missing_ok=True)
        if self.has_code:
            register_store(str(self.folder / CODE_FOLDER))

    def missing_features_error(self) -> BadInput:
        """Returns the error for a file that lacks the features that its model needs."""
        return BadInput(
            f"the file has no features, but {self.family} reads {', '.join(self.views)}",
            f"Run: tondo models export {self.family}:{self.version} --features all --out FILE",
        )


def _has_code(bundle: Bundle) -> bool:
    names = map(str.casefold, bundle.record["files"])  # some file systems ignore case
    return any(n.startswith(f"{CODE_FOLDER}/") or n.endswith(f"/{FILES['python']}") for n in names)


def _check_signer(bundle: Bundle, trusted_keys: Collection[str]) -> None:
    hint = (
        "If that is the key that `tondo followers signing-key` prints on the platform, trust it: "
    )
    hint += f'--trust {bundle.signer}, or trust="{bundle.signer}" in Python.'
    if trusted_keys and bundle.signer not in trusted_keys:
        raise BadInput(f"signing key {bundle.signer} is not trusted", hint)
    if _has_code(bundle) and not trusted_keys:
        raise BadInput(f"it runs Python code, and its signer {bundle.signer} is not trusted", hint)


def _remove_folder(folder: Path, owner_pid: int) -> None:
    if os.getpid() == owner_pid:  # a server's forked workers share the folder
        shutil.rmtree(folder, ignore_errors=True)
