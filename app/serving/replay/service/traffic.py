"""Decides which rows of a family's log belong to a deployment. The log names only versions."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.deployment_status import ROLLED_BACK, STEADY, progress_from_status
from tondo.app.catalog.history import DELETE
from tondo.app.catalog.served_models import deployed_models
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.catalog.store import PHASE_ACTION
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.serving.replay.results import LOG_GAPS_NOTE
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.queries import Mask
from tondo.features.durations import MINUTE
from tondo.features.online.recomputing.served_events import NEVER
from tondo.serving.arms.split import CANARY, CURRENT_ARM, SHADOW
from tondo.serving.models.model import CONSTANT_ARM
from tondo.training.package.towers import TOWER_NAMES

FALLBACK_LEVEL = 4
"""The degradation level of a prediction that a model made as another one's fallback."""
_Spans = list[tuple[int, int, int]]
"""Versions, each with a period (UTC µs) in which a deployment may have served it."""


class Traffic:
    """A deployment's share of the prediction log.

    Attributes:
        version: The version that it serves or is about to, or None.
        fallback_family: The family of its fallback model, or "" if the caller sees none.
    """

    def __init__(self, platform: MetadataStores, deployment: str, caller: Identity) -> None:
        with platform.catalog() as catalog:
            if catalog.find("Chain", deployment) and not catalog.find("Deployment", deployment):
                hint = "Replay the deployment of each of its parts: tondo get Deployment"
                raise BadInput(
                    f"{deployment} is a chain, which cannot be replayed as a whole", hint
                )
            self.resource = catalog.get("Deployment", deployment).resource
            deployments, chains = catalog.resources("Deployment"), catalog.resources("Chain")
            all_deployments = [*catalog.replaced("Deployment"), *deployments]
            experiments = [*catalog.replaced("Experiment"), *catalog.resources("Experiment")]
        self.spec = spec = DeploymentSpec.model_validate(self.resource.spec)
        self.version = _deployed_version(platform, deployment)
        fallback = deployed_models(deployments).get(spec.fallback.model)
        self.fallback_family = ""
        if fallback and caller.may(Role.VIEWER, fallback[0].project):
            self.fallback_family = fallback[1].family
        siblings = {
            each.name
            for each in all_deployments
            if (each.spec["family"], each.spec.get("part", "")) == (spec.family, spec.part)
        } - {deployment}
        self._spans = _served_spans(platform, deployment)
        self._sibling_spans = [span for name in siblings for span in _served_spans(platform, name)]
        self._other_experiments = {each.name for each in experiments} - {
            each.name for each in experiments if each.spec["model"] == spec.served_name
        }
        self._is_in_chain = any(
            part["model"] == spec.served_name for chain in chains for part in chain.spec["parts"]
        )
        self._log_rate = platform.settings.serving.log_rate
        self._counts = Counter[str]()

    def select(self, rows: pa.Table) -> pa.Table:
        """Returns the rows whose predictions this deployment returned, and counts the others."""
        services = [
            name
            for name in rows["service"].unique().to_pylist()
            if self.spec.part == next((t for t in TOWER_NAMES if name.endswith(f".{t}")), "")
        ]
        # Families such as a.b and a_b share a table.
        is_selected = _is_in(rows["family"], self.spec.family) & _is_in(rows["service"], *services)
        exclusions = {
            "shadow": _is_in(rows["arm"], SHADOW),
            "constant": _is_in(rows["arm"], CONSTANT_ARM),
            "fallback": rows["degradation"].to_numpy() == FALLBACK_LEVEL,
        }
        is_sibling = np.zeros(rows.num_rows, dtype=bool)
        if self._sibling_spans:
            is_sibling = _in_spans(rows, self._sibling_spans)
            is_sibling &= _is_in(rows["arm"], CURRENT_ARM, CANARY)
            exclusions["sibling"] = is_sibling & ~_in_spans(rows, self._spans)
            arms = rows["arm"].unique().to_pylist()  # an experiment's are named EXPERIMENT.ARM
            other_arms = (a for a in arms if a.rpartition(".")[0] in self._other_experiments)
            exclusions["sibling"] |= _is_in(rows["arm"], *other_arms)
        for name, mask in exclusions.items():
            self._counts[name] += int((is_selected & mask).sum())
            is_selected &= ~mask
        self._counts["shared"] += int((is_selected & is_sibling).sum())
        return rows if is_selected.all() else rows.filter(pa.array(is_selected))

    def notes(self) -> Iterator[str]:
        """Describes the rows that ``select`` skipped, and the requests that are never logged."""
        texts = {
            "shadow": "Skipped {:,} shadow predictions, which no client received.",
            "constant": "Skipped {:,} fallback constants, which have no features.",
            "fallback": "Skipped {:,} predictions that this model made as a fallback.",
            "sibling": "Skipped {:,} predictions by other deployments of this family.",
            "shared": "{:,} predictions may belong to another deployment that served the same "
            "version, because the log does not name deployments.",
        }
        yield from (texts[name].format(count) for name, count in self._counts.items() if count)
        if self._is_in_chain:
            yield (
                "Requests from chains are included, with the inputs that they had. Effects on a "
                "chain's later parts and on its result are not replayed."
            )
        if self._log_rate < 1:
            yield f"serving.log_rate logs only {self._log_rate * 100:g}% of the entities."
        yield LOG_GAPS_NOTE


def _deployed_version(platform: MetadataStores, deployment: str) -> int | None:
    with platform.catalog() as catalog, platform.gallery() as gallery, suppress(NotFound):
        stored = catalog.get("Deployment", deployment)
        if serving := progress_from_status(stored.status).primary_version:
            return serving.version
        spec = DeploymentSpec.model_validate(stored.resource.spec)
        return gallery.get(spec.family, spec.reference).version
    return None


def _served_spans(platform: MetadataStores, deployment: str) -> _Spans:
    with platform.catalog() as catalog:
        events = catalog.events("Deployment", deployment)
    spans, starts = _Spans(), defaultdict[int, int](lambda: NEVER)
    steady_version = None
    for event in events:
        phase, version = event.data.get("to"), event.data.get("version")
        if event.action == PHASE_ACTION and version is not None:
            starts[version] = min(starts[version], event.at)
        if event.action == DELETE or (event.action == PHASE_ACTION and phase == STEADY):
            steady_version = version
        elif phase != ROLLED_BACK:
            continue
        for ended in starts.keys() - {steady_version}:  # requests in flight end a little later
            spans.append((ended, starts.pop(ended), event.at + MINUTE))
    if (current := _deployed_version(platform, deployment)) is not None:
        starts.setdefault(current, -NEVER)
    return [*spans, *((version, start, NEVER) for version, start in starts.items())]


def _in_spans(rows: pa.Table, spans: _Spans) -> Mask:
    versions, times = rows["version"].to_numpy(), to_micros_array(rows["logged_at"])
    mask = np.zeros(rows.num_rows, dtype=bool)
    for version, start, end in spans:
        mask |= (versions == version) & (times >= start) & (times < end)
    return mask


def _is_in(column: pa.ChunkedArray, *values: str) -> Mask:
    mask = np.zeros(len(column), dtype=bool)
    for value in values:
        mask |= pc.equal(column, value).to_numpy()
    return mask
