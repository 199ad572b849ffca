"""Protects online versions from earlier releases, which did not record their order of features.

Each reader decodes such a version in its own order, so no new order may come into use meanwhile.
"""

from __future__ import annotations

from collections.abc import Sequence
from shlex import quote

from tondo.app.errors import Conflict, DefinitionError
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.installation.stores.online import OnlineStores
from tondo.features.definitions.library import Library
from tondo.features.definitions.views import FeatureView
from tondo.features.online.view_ids import view_id


def check_applied_order(platform: Platform, views: Sequence[FeatureView]) -> None:
    """Raises Conflict if applying these views would cause stored features to be misread."""
    history: dict[str, list[FeatureView]] = {}
    for version in platform.all_view_versions() if views else ():
        history.setdefault(version.name, []).append(version)
    for view in views:
        old_view = _find_other_order(platform, view, history.get(view.name, ()))
        if old_view is not None and (commands := _upgrade_commands(platform, old_view)):
            raise Conflict(
                f"cannot reorder the features of view {view.name} yet: an earlier release of "
                "Tondo stored them without recording their order",
                f"Apply the view in its previous order ({', '.join(old_view.features)}). "
                f"You can reorder it after you run: {commands}",
            )


def is_online_for_model(platform: Platform, view: FeatureView) -> bool:
    """Whether a model's view is materialized. Raises Conflict if the model could misread it."""
    applied_view = _find_other_order(platform, view, platform.all_view_versions())
    if applied_view is not None and (commands := _upgrade_commands(platform, applied_view)):
        raise Conflict(
            f"the model lists the features of view {view.name} in a different order, and an "
            "earlier release of Tondo stored them without recording their order",
            f"Run: {commands}",
        )
    return bool(platform.online().versions(view_id(view)))


def _find_other_order(
    platform: OfflineStores, view: FeatureView, history: Sequence[FeatureView]
) -> FeatureView | None:
    """Returns the latest definition in ``history`` with this view's id, if its order differs."""
    order = list(view.aggregations)
    candidates = [v for v in history if v.name == view.name and set(v.aggregations) == set(order)]
    if all(list(candidate.aggregations) == order for candidate in candidates):
        return None
    fingerprint = _with_schema(platform, view).fingerprint
    for candidate in (_with_schema(platform, each) for each in reversed(candidates)):
        if candidate.fingerprint == fingerprint:
            return None if list(candidate.aggregations) == order else candidate
    return None


def _with_schema(platform: OfflineStores, view: FeatureView) -> FeatureView:
    library = Library()
    library.add(view)
    try:
        return platform.with_table_schemas(library).view(view.name)
    except DefinitionError:  # an old definition may no longer fit its table
        return view


def _upgrade_commands(platform: OnlineStores, view: FeatureView) -> str:
    """Returns the commands that replace all served versions without a layout, if there are any."""
    from tondo.features.online.materialize import RETAINED_VERSIONS
    from tondo.features.online.reads.outage import MAX_SNAPSHOT_AGE

    commands = []
    layouts = [version.layout for version in platform.online().versions(view_id(view))]
    if "" in layouts:  # the previous version is still read and updated, so it must go too
        load_count = RETAINED_VERSIONS - layouts.index("")
        commands += [f"tondo features materialize {quote(view_id(view))}"] * load_count
    snapshots = platform.outage_store()
    for version in () if snapshots is None else snapshots.versions(view_id(view))[:1]:
        if not version.layout and platform.clock.now() - version.cut <= MAX_SNAPSHOT_AGE:
            commands.append("tondo features snapshot")
    return "; ".join(commands)
