"""Whatever people and automation do, a version gets callers only if it is fit to replace theirs.

The reference knows each version's label and request fields from the files that made it, and its AUC
from scikit-learn. It reads no stored check.
"""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from functools import cache

import pytest

from tests.support.app.promotion_lab import FAMILY, Files, Lab, deployment, orders, resource
from tests.support.training.trained import tried_here
from tondo.app.errors import Conflict, NotFound
from tondo.features.findings import FindingError

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("no_plots")]

ROUNDS, MINIMUMS = (1, 2, 3, 8, 30), (0.5, 0.5, 0.85)
RULE = resource("Rule", "auto", "{given: p.m, when: labelled, then: promote}")
SCHEDULE = resource(
    "Schedule", "fresh", "{family: p.m, new_data: true, cool_down: 0s, promote: true}"
)


@pytest.fixture(scope="module")
def exports(tmp_path_factory):
    """Versions of another installation with the same rows, by their files."""
    lab, files = Lab(tmp_path_factory.mktemp("staging")), {}
    for rounds in (1, 4, 40):
        with tried_here():
            version = lab.train(rounds=rounds)["version"]
        file = lab.folder / f"{rounds}.tondo"
        files[file] = lab.store.export_model(f"{FAMILY}:{version}", file)["key"]
    return files


class Simulation:
    def __init__(self, folder, seed, exports):
        self.random, self.exports = random.Random(seed), exports
        self.lab = Lab(folder, resources=self.resources(1))
        self.store, self.auc = self.lab.store, cache(self.lab.auc)
        self.applied, self.made_by = self.lab.files, {}
        self.champions, self.forced, self.served_before = set(), set(), set()
        self.callers = {"champion": None, "live": None, "pinned": None}
        self.minimums, self.seen_moves, self.outcomes = [0.5], 0, set()

    def resources(self, pin):
        return deployment("live") + deployment("pinned", pin) + RULE + SCHEDULE

    def edit(self):
        choice = self.random.choice
        self.lab.edit(
            rounds=choice(ROUNDS),
            label=choice(["bad"] * 7 + ["late"]),
            views=choice(["r"] * 7 + ["r, more"]),
            gates=f"min_primary={choice(MINIMUMS)}",
        )

    def apply(self):
        self.apply_with_pin(self.store.resource("Deployment", "pinned")["spec"]["version"])

    def repin(self):
        self.apply_with_pin(self.any_version())

    def apply_with_pin(self, pin):
        self.lab.apply(resources=self.resources(pin))
        self.applied = self.lab.files
        self.minimums.append(minimum(self.applied))

    def train(self):
        options = {"promote": self.random.random() < 0.4, "rounds": self.random.choice(ROUNDS)}
        if self.lab.files.views != self.applied.views:
            with pytest.raises(FindingError, match="unapplied-features"):
                self.lab.train(**options)
            return
        version = self.lab.train(**options)["version"]
        self.made_by[version] = Files(label=self.lab.files.label, views=self.applied.views)

    def import_file(self):
        file, key = self.random.choice(sorted(self.exports.items()))
        promote = self.random.random() < 0.5
        name = self.store.import_model(FAMILY, file, trust=[key], promote=promote)["version"]
        self.made_by[int(name.partition(":")[2])] = Files()

    def promote(self):
        try:
            self.store.promote(f"{FAMILY}:{self.any_version()}")
        except Conflict as error:
            if "held by its gates" not in error.what or "could not be checked" in error.what:
                raise
            self.outcomes.add("held")

    def force(self):
        if self.random.random() < 0.5:
            self.forced.add(("champion", version := self.any_version()))
            self.store.promote(f"{FAMILY}:{version}", force=True, reason="a test")
        else:
            pin = self.store.resource("Deployment", "pinned")["spec"]["version"]
            self.forced.add(("pinned", pin))
            self.store.rollout("pinned", "promote", reason="a test", force=True)

    def label(self):
        self.store.label(f"{FAMILY}:{self.any_version()}", seen=str(self.random.random()))

    def load(self):
        """Gives the schedule new rows. They are older than all periods, so no score changes."""
        rows = orders(self.random.randrange(10**6), 20)
        self.store.ingest("orders", rows.assign(ts=rows.ts - timedelta(days=100)))

    def roll_back(self):
        """Several people do it at once, and one more after the loop has moved on."""
        name = self.random.choice(["live", "pinned"])
        arguments = {"name": name, "reason": "a test"}
        with suppress(Conflict, NotFound):  # there is nothing to return to
            with self.lab.plane() as plane, ThreadPoolExecutor(3) as people:
                results = [*people.map(plane.ask, ["undo_rollout"] * 3, [arguments] * 3)]
                plane.step()
                results.append(plane.ask("undo_rollout", arguments))
            assert len({each["to"] for each in results}) == 1
            assert sum("nothingToDo" not in each for each in results) <= 1
            assert self.lab.progress(name).serving.version == results[0]["to"]
            self.outcomes.add("rolled back")

    def step(self):
        for result in self.lab.step():
            if result["version"] and not result.get("nothingToDo"):
                assert result["parameters"]["rounds"] == self.applied.rounds
                self.made_by[result["version"]] = self.applied
                self.outcomes.add("scheduled")

    def any_version(self):
        return self.random.choice(sorted(self.made_by))

    def observe(self, serving_before):
        with self.lab.platform.gallery() as gallery:
            moves = gallery.history(FAMILY)[self.seen_moves :]
        for move in moves:
            # While a deployment still serves an earlier champion, that one has the callers.
            self.require_fit("champion", move.to, {move.previous, serving_before or move.previous})
            self.champions.add(move.to)
        self.seen_moves += len(moves)
        for name in ("live", "pinned"):
            serving = self.lab.progress(name).serving
            if serving and serving.version != self.callers[name]:
                self.require_fit(name, serving.version, {self.callers[name]})
                self.callers[name] = serving.version
                self.served_before.add((name, serving.version))
        self.minimums = self.minimums[-1:]

    def require_fit(self, target, version, predecessors):
        if version in self.champions or (target, version) in self.forced | self.served_before:
            return
        new = self.made_by[version]
        if new.label == "bad":
            assert self.auc(version) >= min(self.minimums), (target, version)
        assert any(self.may_replace(version, each) for each in predecessors), (target, version)
        self.outcomes.add(f"passed for {target}")

    def may_replace(self, version, predecessor):
        if predecessor is None:
            return True
        new, old = self.made_by[version], self.made_by[predecessor]
        is_as_good = new.label != "bad" or self.auc(version) >= self.auc(predecessor)
        return (new.label, new.views) == (old.label, old.views) and is_as_good


def minimum(files):
    return float(files.gates.partition("=")[2] or 0.5)


@pytest.mark.parametrize("seed", range(4))
def test_only_fit_versions_get_callers(tmp_path, exports, seed):
    run = Simulation(tmp_path, seed, exports)
    actions = [run.edit, run.apply, run.repin, run.import_file, run.label, run.load, run.roll_back]
    actions = [*actions * 2, *[run.train, run.promote] * 4, *[run.step] * 8, run.force]
    with tried_here():
        for action in [run.train, *run.random.sample(actions * 2, 2 * len(actions))]:
            serving = run.callers["live"]
            action()
            run.observe(serving)
    assert run.outcomes >= {"held", "scheduled"}
