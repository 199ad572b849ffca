"""Checks a caller's right to the data behind the resources and model versions of a request."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.automation_rights import unshared_data_error
from tondo.app.catalog.data_rights import DataRights
from tondo.app.catalog.model_versions import find_version
from tondo.app.errors import NotFound
from tondo.app.installation.run_lookup import find_stored_run
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.operations.project_lookup import projects_by_family
from tondo.serving.arms.split import strip_arm_suffix
from tondo.serving.inputs.policy import index_by_model
from tondo.serving.models.desired import DesiredState, load_state, with_dependencies
from tondo.training.gallery import ModelVersion

_KINDS_BY_PARAMETER = {
    "experiment": ("Experiment",),
    "family": ("ModelFamily",),
    "monitor": ("Monitor",),
    "service": ("FeatureService",),
    "source": ("Source",),
    "view": ("FeatureView", "RequestView"),
}
_VERSION_PARAMETERS = ("reference", "other")
DATA_PARAMETERS = frozenset({*_KINDS_BY_PARAMETER, *_VERSION_PARAMETERS, "run"})
"""The path parameters that name something with data behind it."""


class DataAccess:
    """A caller's rights to data. The ``require`` methods raise Forbidden."""

    def __init__(self, platform: MetadataAndLake, caller: Identity) -> None:
        self._platform, self._caller = platform, caller
        roots = [each.strip() for each in platform.settings.lake.outside.split(",") if each.strip()]
        with platform.catalog() as catalog:
            self.rights = DataRights.load(catalog, caller, platform.tables, roots)

    def require(self, is_readable: bool, subject: str) -> None:
        """Refuses ``subject`` unless its data is readable."""
        if not is_readable:
            raise unshared_data_error(subject, self._caller.name)

    def require_resource(self, address: str) -> None:
        """Requires the right to all the data that a resource reads."""
        self.require(self.rights.can_read(address), address)

    def require_versions(self, versions: Iterable[ModelVersion]) -> None:
        """Requires the right to the features that these versions were trained on."""
        for version in versions:
            self.require(self.can_read_package(version.digest), version.name)

    def require_served(self, model: str) -> None:
        """Requires the right to the features of every version that may answer for a model."""
        state = load_state(self._platform.home.serving_state) or DesiredState()
        names = with_dependencies([model], index_by_model(state.policies))
        digests = {each.digest for each in state.models if strip_arm_suffix(each.name) in names}
        self.require(all(map(self.can_read_package, digests)), f"model {model}")

    def require_path(self, names: Mapping[str, str]) -> None:
        """Requires the right to the data behind the stored names in a request's path."""
        for parameter, name in names.items():
            for kind in _KINDS_BY_PARAMETER.get(parameter, ()):
                self.require_resource(f"{kind}/{name}")
            if parameter == "run":
                family = find_stored_run(self._platform, name).resource.spec["model"]
                self.require_resource(f"ModelFamily/{family}")
            if parameter in _VERSION_PARAMETERS:
                # The operation reports a version that does not exist.
                with suppress(NotFound), self._platform.gallery() as gallery:
                    self.require_versions([find_version(gallery, name)])

    def can_read_package(self, digest: str) -> bool:
        """Whether the caller may read a package's features. A pruned package reads none."""
        if self.rights.is_unlimited:
            return True
        from tondo.training.package.manifest import parse_manifest  # slow to import
        from tondo.training.package.package import MANIFEST_FILE, read_json

        try:
            manifest = read_json(self._platform.artifacts().path(digest) / MANIFEST_FILE)
        except NotFound:
            return True
        return self.rights.can_read_plan(parse_manifest(manifest).full_plan)


def logged_features_filter(
    platform: MetadataAndLake, caller: Identity
) -> Callable[[str, int], bool]:
    """Returns a predicate for whether the caller can see a family's log.

    It raises Forbidden if they can, but may not read the features that this version has logged.
    """
    projects, access = projects_by_family(platform), DataAccess(platform, caller)

    def is_visible(family: str, number: int) -> bool:
        if not caller.may(Role.VIEWER, projects.get(family, "")):
            return False
        with suppress(NotFound), platform.gallery() as gallery:
            version = gallery.get(family, number)
            access.require_versions([version])
            if version.pruned_at is None:
                return True
        access.require_resource(f"ModelFamily/{family}")  # no package says what it has read
        return True

    return is_visible
