"""Brings a follower's models and features to the state that its platform last sent."""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from tondo.app.errors import TondoError, Unavailable
from tondo.app.serving.edge.service.following.features import FeatureSource
from tondo.app.serving.edge.service.following.packages import PackageCache
from tondo.app.serving.followers import FollowedView, FollowerState
from tondo.features.system.boundary import wrap_error
from tondo.serving.arms.split import CURRENT_ARM, strip_arm_suffix
from tondo.serving.models.desired import (
    DesiredModel,
    DesiredState,
    estimated_bytes,
    save_state,
    with_dependencies,
)
from tondo.serving.replica import Replica


@dataclass(slots=True)
class UpdateResult:
    """What an update achieved. ``has_features`` is true if all served views are current."""

    problems: list[TondoError] = field(default_factory=list)
    has_features: bool = True
    watermarks: dict[str, int] = field(default_factory=dict)


class Updater:
    """Switches to a version only once its package and features are here.

    One thread may update, while another limits the splits.
    """

    def __init__(self, replica: Replica, packages: PackageCache, features: FeatureSource) -> None:
        self._replica, self._packages, self._features = replica, packages, features
        self._saved_state: DesiredState | None = None
        self._previous_views = frozenset[str]()
        self._previous_digests = self._digests = frozenset[str]()
        self._allowed_splits, self._slots_lock = frozenset[str](), threading.Lock()

    def served_models(self) -> Mapping[str, DesiredModel]:
        """Returns the versions that answer requests, by name and arm."""
        return self._replica.predictor.loaded.models

    def update(self, state: FollowerState, *, purge: bool) -> UpdateResult:
        """Applies a state as far as possible. ``purge`` also removes all traces of erased cells."""
        desired, result = DesiredState.of(state["serving"]), UpdateResult()
        view_errors: dict[str, TondoError | None] = {}
        # A platform that is starting, perhaps after a failover, has no versions for a moment. What
        # it has no version of stays as it is, with its settings, fallback and parts.
        old, known = self._replica.slots.desired, {model.name for model in desired.models}
        policies = {p.model: p for p in old.policies if p.model not in known}
        policies |= {p.model: p for p in desired.policies}
        names = with_dependencies(state["names"], policies)
        models = {
            name: model
            for name, model in self.served_models().items()
            if name in names and model.arm == CURRENT_ARM
        }
        kept = sorted(models.keys() - known)
        result.problems += [
            Unavailable(f"the platform does not serve {n}, so version {models[n].version} stays")
            for n in kept
        ]
        desired = replace(
            desired,
            policies=tuple(policies[name] for name in sorted(names & policies.keys())),
            projects={**old.projects, **desired.projects} if kept else desired.projects,
        )
        for model in desired.models:
            try:
                self._prepare(model, state["views"], view_errors)
                size = self._packages.artifacts.size(model.digest.partition("/")[0])
                models[model.name] = replace(model, bytes=model.bytes or estimated_bytes(size))
            except Exception as error:
                result.problems.append(_describe(model, error))
        with self._slots_lock:
            result.problems += self._apply(desired, models)

        views = set[str]()
        for model in self.served_models().values():
            try:
                views |= self._packages.views(model.digest)
            except Exception as error:
                result.problems.append(_describe(model, error))
                result.has_features = False
        for view in sorted(views):
            if view_error := self._update_view(view, state["views"], view_errors):
                result.problems.append(view_error)
                result.has_features = False
            if (watermark := self._features.watermark(view)) is not None:
                result.watermarks[view] = watermark
        if result.has_features:
            incoming_views = {view for view, error in view_errors.items() if error is None}
            self._clean_up(views | incoming_views, desired, purge)
        return result

    def allow_splits(self, models: Iterable[str]) -> None:
        """Keeps updates, even one that is under way, from splitting other models' traffic."""
        self._allowed_splits = frozenset(models)

    def end_other_splits(self) -> None:
        """Ends the splits that are no longer allowed, unless a version is being loaded."""
        if self._slots_lock.acquire(blocking=False):
            try:
                old = self._replica.slots.desired
                if any(split.model not in self._allowed_splits for split in old.splits):
                    models = self.served_models().values()
                    self._replica.slots.apply(_limit_splits(old, models, self._allowed_splits))
            finally:
                self._slots_lock.release()

    def _prepare(
        self,
        model: DesiredModel,
        on_platform: Mapping[str, FollowedView],
        view_errors: dict[str, TondoError | None],
    ) -> None:
        served = self.served_models().get(model.name)
        if served is None or served.key != model.key:
            self._packages.recheck(model.digest)
            for view in sorted(self._packages.views(model.digest)):
                if error := self._update_view(view, on_platform, view_errors):
                    raise error

    def _update_view(
        self,
        view: str,
        on_platform: Mapping[str, FollowedView],
        errors: dict[str, TondoError | None],
    ) -> TondoError | None:
        if view not in errors:
            try:
                if view not in on_platform:
                    raise Unavailable(f"the platform cannot read {view}", "Run: tondo doctor")
                self._features.update(view, on_platform[view])
                errors[view] = None
            except Exception as error:
                errors[view] = wrap_error(error)
        return errors[view]

    def _apply(self, desired: DesiredState, models: Mapping[str, DesiredModel]) -> list[TondoError]:
        slots, old = self._replica.slots, self._replica.slots.desired
        incomplete = {strip_arm_suffix(m.name) for m in desired.models if m.name not in models}
        allowed = self._allowed_splits - incomplete
        state = _limit_splits(replace(desired, generation=old.generation), models.values(), allowed)
        if state != old:
            slots.apply(replace(state, generation=old.generation + 1))
        statuses = slots.status()
        # Saved as it is served, so that a restart does not begin with a version that fails to load.
        saved_state = _limit_splits(slots.desired, self.served_models().values(), ())
        if saved_state != self._saved_state:
            save_state(self._replica.state_file, saved_state)
            self._saved_state = saved_state
        for status in statuses:
            if not status.ready:
                self._packages.recheck(models[status.name].digest)
        return [
            Unavailable(f"{status.name}, version {status.wanted}: {status.reason}")
            for status in statuses
            if not status.ready
        ]

    def _clean_up(self, views: Iterable[str], desired: DesiredState, purge: bool) -> None:
        digests = frozenset(m.digest for m in (*desired.models, *self.served_models().values()))
        if digests != self._digests:
            self._previous_digests, self._digests = self._digests, digests
        self._packages.keep_only(digests | self._previous_digests)  # for a rollback
        # Requests that are under way may still read the views of the version before.
        views = frozenset(views)
        self._features.keep_only(views if purge else views | self._previous_views, purge=purge)
        self._previous_views = views
        if purge:
            self._replica.clear_caches()


def _limit_splits(
    state: DesiredState, models: Iterable[DesiredModel], allowed: Collection[str]
) -> DesiredState:
    """Returns the state with these models, of which only the ``allowed`` keep other arms."""
    return replace(
        state,
        models=tuple(
            m for m in models if m.arm == CURRENT_ARM or strip_arm_suffix(m.name) in allowed
        ),
        splits=tuple(split for split in state.splits if split.model in allowed),
    )


def _describe(model: DesiredModel, error: Exception) -> TondoError:
    cause = wrap_error(error)
    return Unavailable(f"{model.name}, version {model.version}: {cause.what}", cause.hint)
