"""Every command in the hint of an alert or a rollout is complete, and parses as printed."""

from __future__ import annotations

import ast
import random
from pathlib import Path

import pytest
import typer

from tests.support.app.alert_bench import AlertBench
from tests.support.app.alert_hints import assert_runs, commands_in
from tests.support.app.control_bench import FAMILY
from tests.support.paths import ROOT
from tondo.app.catalog.deployment_status import ValidationVerdict
from tondo.app.errors import Conflict
from tondo.features.durations import MINUTE

APP = ROOT / "app"
WITH_HINTS = (
    *APP.glob("monitoring/alerts/policy/[!_]*.py"),
    APP / "monitoring/alerts/service/automation_alerts.py",
    APP / "monitoring/alerts/service/data_alerts.py",
    APP / "monitoring/alerts/service/expected_data.py",
    APP / "monitoring/alerts/service/unchecked.py",
    APP / "cluster/lifecycle/policy/reconcile.py",
    APP / "cluster/lifecycle/service/loop/plane.py",
    APP / "serving/deployments/policy/rollout.py",
    APP / "serving/deployments/policy/state_machine.py",
    APP / "serving/deployments/service/validation.py",
)


@pytest.mark.parametrize(
    "hint", ["tondo rollout resume", "tondo rollout undo a", "tondo why KIND", "tondo slo a b"]
)
def test_incomplete_commands_are_noticed(hint: str) -> None:
    """The check that the other tests rely on can fail."""
    with pytest.raises((AssertionError, typer.TyperException)):
        assert_runs(commands_in(hint)[0])


def texts_in(node: ast.AST) -> list[str]:
    """The string literals in some code, with a name in place of each expression."""
    if isinstance(node, ast.JoinedStr):
        return ["".join(p.value if isinstance(p, ast.Constant) else "x" for p in node.values)]
    if isinstance(node, ast.Constant):
        return [node.value] if isinstance(node.value, str) else []
    return [text for child in ast.iter_child_nodes(node) for text in texts_in(child)]


def test_every_command_in_the_source_of_alerts_parses() -> None:
    """This also covers the hints that no test provokes."""
    texts = [text for path in WITH_HINTS for text in texts_in(ast.parse(path.read_text()))]
    commands = [each for text in texts for each in commands_in(text) if each != ["x"]]
    assert len(commands) > 20
    for command in commands:
        assert_runs(command)


@pytest.mark.thorough
def test_hints_of_generated_rollouts_run_as_printed(tmp_path: Path) -> None:
    """Each order in a hint names the deployment, and the control plane accepts it."""
    bench, pick = AlertBench(tmp_path), random.Random(1).choice
    bench.deploy(rollout={"shadow": "1min", "steps": [50, 100], "every": "1min"})
    verdicts = [
        *[ValidationVerdict()] * 4,
        ValidationVerdict("a byte is wrong", "Train it again."),
        ValidationVerdict("it did not finish within 120 s", again=True),
        ValidationVerdict(unfamiliar="amount"),
    ]
    phases, orders = set[str](), set[str]()
    for _ in range(150):
        alerts = bench.tick(pick([0, MINUTE, 10 * MINUTE]))
        status = bench.catalog.get("Deployment", "fraud").status
        phases.add(status.phase)
        hints = [status.conditions[0].hint, *(alert.hint for alert in alerts.values())]
        for command in (command for hint in hints for command in commands_in(hint)):
            assert_runs(command)
        own = [command for command in commands_in(hints[0]) if command[0] == "rollout"]
        if own and pick([True, True, False]):
            _, order, name, *options = pick(own)
            orders.add(order)
            if order == "undo":
                versions = {
                    f"{k[2:]}_version": int(v)
                    for k, v in zip(options[:-2:2], options[1:-2:2], strict=True)
                }
                bench.plane.ask("undo_rollout", {"name": name, "reason": "a test", **versions})
            else:
                bench.plane.ask("rollout", {"name": name, "order": order, "reason": "a test"})
        elif status.phase in ("Shadow", "Canary") and pick([True, False]):
            bench.plane.ask("rollout", {"name": "fraud", "order": "pause", "reason": "a test"})
        elif pick([True, False]):
            number = bench.register(champion=False)
            bench.judge.refused[number] = pick(verdicts)
            aliases = [move.to for move in bench.gallery.history(FAMILY)]
            bench.gallery.move_alias(FAMILY, "champion", number, aliases[-1] if aliases else None)
    assert phases >= {"Pending", "Validating", "Degraded", "Paused", "Inconclusive", "RolledBack"}
    assert orders == {"resume", "promote", "abort", "undo"}


def test_a_refused_order_names_the_deployment(tmp_path: Path) -> None:
    """So does the alert of the rollback."""
    bench = AlertBench(tmp_path)
    bench.register()
    bench.deploy()
    bench.tick()
    bench.world.unloadable[bench.gallery.get(FAMILY, bench.register()).digest] = "no such operator"
    assert commands_in(bench.tick()["rollout"].hint)[0] == ["rollout", "resume", "fraud"]
    with pytest.raises(Conflict) as refused:
        bench.plane.ask("rollout", {"name": "fraud", "order": "pause", "reason": "a test"})
    assert commands_in(refused.value.hint) == [["rollout", "resume", "fraud"]]
