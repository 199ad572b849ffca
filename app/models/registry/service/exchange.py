"""Exports and imports model versions between installations."""

from __future__ import annotations

import tempfile
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from pathlib import Path

from tondo.app.access.roles import ALL_PROJECTS, Identity
from tondo.app.access.signing import installation_public_key, validate_public_key
from tondo.app.catalog.clearance import Gatekeeper
from tondo.app.catalog.model_versions import find_version_to_use
from tondo.app.catalog.run_status import has_active_run
from tondo.app.catalog.specs import CHAMPION
from tondo.app.control.client import ControlledGallery, control
from tondo.app.data.features import training_time_column
from tondo.app.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.models.registry.results import ExportedModel, ImportedModel
from tondo.app.models.registry.service.bundle import (
    FEATURES_FILE,
    Bundle,
    BundleRecord,
    check_digest,
    is_bundle,
    open_bundle,
    write_bundle,
)
from tondo.app.models.registry.service.export_freshness import (
    exported_freshness,
    exported_grid_freshness,
    features_current_at,
)
from tondo.app.models.registry.service.exported_code import export_code, importing_code
from tondo.app.models.registry.service.exported_features import (
    FeatureChoice,
    export_features,
    served_as,
)
from tondo.app.models.runs import Promotion, RunRequest, TrainingResult
from tondo.app.operations.code_permission import authorize_code_upload
from tondo.app.operations.declaring import local_identity
from tondo.app.operations.project_lookup import projects_by_family
from tondo.app.times import format_time, parse_time
from tondo.features.findings import Finding
from tondo.features.findings.reporting import stop_on_errors
from tondo.features.findings.results import with_findings
from tondo.features.system.privacy import make_private
from tondo.features.system.progress import ProgressCallback
from tondo.training.gallery import ModelVersion, check_not_pruned, from_data, to_data
from tondo.training.package import load_package, validate_in_child
from tondo.training.package.child import with_retries
from tondo.training.package.runtimes import FILES
from tondo.training.results import ModelOrigin


def export_version(
    platform: Platform, reference: str, out: Path, features: FeatureChoice | None = None
) -> ExportedModel:
    """Exports a version's metadata, package, evaluation and any features as a signed bundle.

    An existing file is replaced. Raises Conflict for a version whose package was pruned, or whose
    training run has not finished.
    """
    with platform.gallery() as gallery, platform.catalog() as catalog:
        version = find_version_to_use(catalog, gallery, reference)
        if has_active_run(catalog, version):
            message = f"the training run for {version.name} has not finished, so gates are pending"
            raise Conflict(message, "Wait for the run to finish.")
        keeper = Gatekeeper(catalog, gallery, platform.artifacts(), platform.clock)
        clearance = keeper.ask(version, keeper.predecessors(version.family, CHAMPION)[0], [])
        failure = clearance.why if clearance.state == "held" else ""
    check_not_pruned(version)
    if version.framework == "language":
        raise Conflict(
            f"{version.name} cannot be exported, because it is a language model",
            "Train it in the other installation.",
        )
    paths = {name: platform.artifacts().path(digest) for name, digest in _artifact_digests(version)}
    with tempfile.TemporaryDirectory(prefix=f".{out.name}.", dir=out.absolute().parent) as folder:
        file = Path(folder, "version")
        record: BundleRecord = {"version": to_data(version), "held": failure}
        paths |= export_code(platform, paths["package"], Path(folder))
        views, warnings = None, list[Finding]()
        if features is not None:
            times, warnings = features_current_at(platform, version)
            stop_on_errors(warnings, "nothing was exported")
            record["serving"] = {
                "exported_at": min(times.values(), default=platform.clock.now()),
                "models": served_as(platform, version.family),
                "freshness": exported_freshness(platform, version),
                "time_column": training_time_column(platform.home, version.lineage.training_set),
            }
            paths[FEATURES_FILE] = Path(folder, FEATURES_FILE)
            views = export_features(platform, version, features, paths[FEATURES_FILE])
            record["serving"]["freshness"] |= exported_grid_freshness(platform, version)
            for view in (each for each in views if each["view"] in times):
                view["asOf"] = format_time(min(parse_time(view["asOf"]), times[view["view"]]))
        key = write_bundle(file, record, paths, platform.home.signing_key)
        make_private(file)  # it has sample rows, and may have features
        file.replace(out)
    size = out.stat().st_size
    result: ExportedModel = {"version": version.name, "file": str(out), "bytes": size, "key": key}
    if views is not None:
        result["features"] = views
    return with_findings(result, warnings)


def import_file(
    platform: Platform,
    caller: Identity,
    request: RunRequest,
    trust: Iterable[str],
    on_progress: ProgressCallback,
) -> TrainingResult | ImportedModel:
    """Registers a model file, or a version that another installation exported.

    ``trust`` lists signing keys to trust in addition to those in the settings.
    """
    from tondo.app.models.runs import check_in_process, run_in_process

    assert request.file is not None
    if not request.file.exists():
        raise NotFound(f"file {request.file} not found", "Check the path.")
    trusted_keys = {validate_public_key(key) for key in trust}
    if not is_bundle(request.file):
        if trusted_keys:
            message = f"{request.file.name} was not written by tondo models export"
            raise BadInput(message, "Remove --trust: only exported versions are signed.")
        return run_in_process(platform, request, on_progress)
    options = request.project, request.fill, request.positive_class
    if any(options) or request.classes or request.model_output or request.learned_until is not None:
        raise BadInput(
            f"{request.file.name} is an exported version, so it can only be imported unchanged",
            "Remove all options except --trust and --promote.",
        )
    version = import_version(platform, request.family, request.file, trusted_keys, caller)
    measure = partial(check_in_process, platform, on_progress)
    connect = partial(control, platform, "tondo models import")
    promotion = Promotion(platform, version, CHAMPION, measure, connect)
    clearance = promotion.carry_out(lambda why: why)[0] if request.promote else promotion.check()
    result: ImportedModel = {
        "version": version.name,
        "digest": version.digest,
        "origin": version.lineage.origin.copy(),
        "promotable": clearance.state == "passed",
        "why": clearance.why,
        "promoted": request.promote and clearance.state == "passed",
    }
    return with_findings(result, clearance.findings)


def import_version(
    platform: Platform,
    family: str,
    file: Path,
    extra_keys: Iterable[str],
    caller: Identity | None = None,
) -> ModelVersion:
    """Registers an exported version as its family's next version.

    Importing a version again creates no duplicate, and restores its package if it was pruned.
    Raises BadInput or DamagedData before writing anything if the file is untrusted or corrupt, and
    Forbidden if it has code that the caller (by default, a local user) may not upload.
    """
    installation_key = installation_public_key(platform.home.signing_key)
    operator_keys = {*platform.settings.models.keys, installation_key}
    trusted_keys, caller = {*extra_keys, *operator_keys}, caller or local_identity()
    project = projects_by_family(platform).get(family, ALL_PROJECTS)
    with open_bundle(file) as bundle:
        if bundle.signer not in trusted_keys:
            raise BadInput(
                f"signing key {bundle.signer} is not trusted",
                "If that is the sender's key, add --trust KEY, or set models.trusted_keys.",
            )
        try:
            exported_version = from_data(bundle.record["version"])
        except DamagedData:  # the signature is valid, so this is not corruption
            raise BadInput(
                "the file was written by a newer Tondo release", "Upgrade Tondo."
            ) from None
        if exported_version.family != family:
            raise BadInput(
                f"the exported version belongs to family {exported_version.family}, not {family}"
            )
        # Extract on the artifact disk, which has the most space.
        platform.home.artifacts.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(
            prefix=".part-", dir=platform.home.artifacts
        ) as scratch_dir:
            folder = Path(scratch_dir)
            bundle.extract(folder)
            _check_digests(exported_version, folder)
            # Validation runs a custom model's class, and callers can --trust their own key.
            has_class = any((folder / "package").rglob(FILES["python"]))
            if has_class and caller.name and bundle.signer not in operator_keys:
                authorize_code_upload(platform.settings, caller, project)
            with importing_code(platform, caller, project, family, folder):
                _check_package(exported_version, folder)
            for name, _ in _artifact_digests(exported_version):
                platform.artifacts().put(folder / name)
    with control(platform, "tondo models import") as control_service:
        gallery = ControlledGallery(platform, control_service)
        version = gallery.create(_build_imported_version(exported_version, bundle))
        if version.pruned_at is not None:
            gallery.restore(family, version.version, actor=whoami())
    return version


def _artifact_digests(version: ModelVersion) -> list[tuple[str, str]]:
    """Returns the names and digests of a version's artifacts."""
    artifacts = [("package", version.digest), ("evaluation", version.evaluation)]
    return [(name, digest) for name, digest in artifacts if digest]


def _check_digests(version: ModelVersion, folder: Path) -> None:
    """Raises DamagedData if the artifacts differ from the signed version."""
    for name, digest in _artifact_digests(version):
        check_digest(folder, name, digest)


def _check_package(version: ModelVersion, folder: Path) -> None:
    """Raises DamagedData if the predictions or the family differ from the signed version."""
    with_retries(lambda: validate_in_child(folder / "package", version.digest))
    family = load_package(folder / "package", version.digest).manifest.family
    if family != version.family:
        raise DamagedData(f"the package belongs to family {family}, not {version.family}")


def _build_imported_version(source: ModelVersion, bundle: Bundle) -> ModelVersion:
    """Converts an exported version for import, resetting installation-specific fields."""
    source_lineage = source.lineage
    origin: ModelOrigin = {
        "version": source.name,
        "key": bundle.signer,
        "parents": source.parent_names,
        "held": bundle.record["held"],
        "imported_by": whoami(),
    }
    if source_lineage.origin:
        origin["origin"] = source_lineage.origin
    lineage = replace(source_lineage, parents=(), origin=origin)
    return replace(source, version=0, created_at=0, labels={}, pruned_at=None, lineage=lineage)
