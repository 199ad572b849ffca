"""Validates a candidate before it is served: its digest, its predictions and its features."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tondo.app.catalog.deployment_status import ValidationVerdict, VersionCandidate
from tondo.app.errors import (
    Conflict,
    DamagedData,
    DefinitionError,
    NotFound,
    TondoError,
    Unavailable,
)
from tondo.features.definitions.library import Library
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.views import FeatureView
from tondo.features.online.view_ids import view_id
from tondo.training.artifacts import ArtifactStore
from tondo.training.package import Package, load_package, validate_in_child
from tondo.training.package.runtimes import check_gpu_support

_log = logging.getLogger("tondo.control")


@dataclass(slots=True)
class PackageValidator:
    """Verifies a package's digest, tests it in a subprocess, and checks its feature views."""

    artifacts: ArtifactStore
    library: Callable[[], Library]
    timeout_s: float = 120.0
    is_online: Callable[[FeatureView], bool] = lambda view: True
    unfamiliar: Callable[[Package], str] = lambda package: ""
    kept_views: Callable[[], Sequence[FeatureView]] = tuple
    has_copy: Callable[[str], bool] = lambda online_id: True
    has_index: Callable[[str], bool] = lambda online_id: True
    _last_package: Package | None = None

    def __call__(self, family: str, candidate: VersionCandidate) -> ValidationVerdict:
        """Validates a candidate version. Only transient errors, such as timeouts, are retryable."""
        try:
            return self._validate_candidate(family, candidate)
        except Unavailable as error:
            return ValidationVerdict(error.what, error.hint, again=True, transient=True)
        except (DamagedData, DefinitionError, NotFound) as error:
            return ValidationVerdict(error.what, error.hint)
        except TondoError as error:
            return ValidationVerdict(error.what, error.hint, again=True)

    def check_gpu(self, family: str, candidate: VersionCandidate) -> ValidationVerdict:
        """Refuses a version that runs only on the CPU. Retryable, as the deployment may change."""
        try:
            package = self._load_package(candidate.digest)
            check_gpu_support(package.manifest.parity.served, package.path)
        except TondoError as error:
            return ValidationVerdict(error.what, error.hint, again=True)
        return ValidationVerdict()

    def _validate_candidate(self, family: str, candidate: VersionCandidate) -> ValidationVerdict:
        package = self._load_package(candidate.digest)
        if package.manifest.family != family:
            raise DefinitionError(
                f"the package was built for {package.manifest.family}, not for {family}",
                "Register the package under the family that it was built for.",
            )
        plan, indexed = package.manifest.full_plan, package.manifest.indexed_candidates
        self._check_features(plan, self.library())
        output_spec, hint, input_drift = package.manifest.answer, "", ""
        try:
            views = dict.fromkeys(view_plan.view for view_plan in plan.views)
            if missing_views := [view.name for view in views if not self._is_ready(view, plan)]:
                hint = "Run: " + "; ".join(f"tondo features materialize {v}" for v in missing_views)
            elif indexed and not self.has_index(indexed.index_id):
                hint = indexed.index_hint  # the repair job builds it too
            else:
                input_drift = self._describe_input_drift(package)
        except Unavailable as error:  # an outage must not let the version pass unchecked
            _log.info("could not check features for %s: %s", family, error.what)
            hint = "The feature lookup failed and will be retried. Run: tondo status"
        output_kind = "" if output_spec.is_single else output_spec.kind
        return ValidationVerdict(hint=hint, answers=output_kind, unfamiliar=input_drift)

    def _is_ready(self, view: FeatureView, plan: ServicePlan) -> bool:
        return self.is_online(view) and (not plan.grid or self.has_copy(view_id(view, plan.grid)))

    def _describe_input_drift(self, package: Package) -> str:
        try:
            return self.unfamiliar(package)
        except Unavailable:
            raise
        except TondoError as error:
            _log.info(
                "skipped the input drift check for %s: %s", package.manifest.family, error.what
            )
            return ""

    def _load_package(self, digest: str) -> Package:
        """Validates and loads a package, caching it while the version waits for features."""
        if self._last_package is None or self._last_package.digest != digest:
            path = self.artifacts.path(digest)
            validate_in_child(path, digest, timeout=self.timeout_s)
            self._last_package = load_package(path, digest)
        return self._last_package

    def _check_features(self, plan: ServicePlan, library: Library) -> None:
        """Rejects a model if a view definition that it was trained on is no longer available."""
        fingerprints = {view.name: view.fingerprint for view in library.views()}
        old_fingerprints = {view.fingerprint for view in library.earlier_views()}
        if any(fingerprints.get(each.view.name) != each.view.fingerprint for each in plan.views):
            old_fingerprints |= {view.fingerprint for view in self.kept_views()}
        for view in (view_plan.view for view_plan in plan.views):
            current_fingerprint, ref = (
                fingerprints.get(view.name),
                f"{view.name}@{view.fingerprint}",
            )
            if current_fingerprint == view.fingerprint:
                continue
            if current_fingerprint is None and view.fingerprint not in old_fingerprints:
                raise DefinitionError(
                    f"required feature view {view.name} is not applied",
                    "From the project that defines the view, run: tondo apply . --yes",
                )
            if view.fingerprint not in old_fingerprints:
                raise DefinitionError(
                    f"the definition of feature view {view.name} has changed since training "
                    f"(was {view.fingerprint}, now {current_fingerprint})",
                    "Train the model again, or apply the old definition.",
                )
            if not self.is_online(view):
                raise Conflict(
                    f"the model was trained on {ref}, which is no longer online",
                    f"Run: tondo features materialize {ref}",
                )
