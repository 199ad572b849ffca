"""A prompt version gets callers only after a check, and a rollback can be repeated."""

from __future__ import annotations

import json
import random
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from tondo import Store
from tondo.app.cli import run
from tondo.app.client.local import local_store
from tondo.app.errors import BadInput, Conflict
from tondo.app.governance.audit.service.log import list_changes
from tondo.app.installation.compose import open_platform


def prompt(*variables: str, wording: object = "Hello") -> dict[str, Any]:
    text = " ".join([str(wording), *(f"{{{{{name}}}}}" for name in variables)])
    return {
        "model": "m",
        "messages": [{"role": "user", "content": text}],
        "variables": {name: {} for name in variables},
    }


@pytest.fixture
def store(tondo_home: Path) -> Store:
    return local_store(open_platform())


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(6))
def test_generated_changes_agree_with_a_reference(store: Store, seed: int) -> None:
    """The reference is a stack of the versions that have had callers."""
    generator, inputs, stack, is_undone = random.Random(seed), {1: "a"}, [1], False
    store.add_prompt("p", prompt("a"))
    for step in range(40):
        action = generator.choice(["add", "promote", "promote", "undo", "stale"])
        version = generator.choice(list(inputs))
        if action == "add":
            inputs[len(inputs) + 1] = name = generator.choice("aab")
            store.add_prompt("p", prompt(name, wording=step))
        elif action == "promote" and version in stack:
            assert not store.promote_prompt(f"p@{version}")["forced"]
            is_undone |= version != stack[-1]
            del stack[stack.index(version) + 1 :]
        elif action == "promote":
            is_breaking = inputs[version] != inputs[stack[-1]]
            if is_breaking:
                with pytest.raises(Conflict, match=f"cannot replace p@{stack[-1]}"):
                    store.promote_prompt(f"p@{version}")
                assert store.prompt("p")["version"] == stack[-1]
            result = store.promote_prompt(f"p@{version}", force=is_breaking, reason="agreed")
            assert (result["previous"], bool(result["forced"])) == (stack[-1], is_breaking)
            stack, is_undone = [*stack, version], False
        elif action == "undo" and is_undone:
            assert store.undo_prompt("p")["nothingToDo"]
        elif action == "undo" and len(stack) > 1:
            assert store.undo_prompt("p") == {"from": stack.pop(), "to": stack[-1]}
            is_undone = True
        elif action == "stale" and version in stack[:-1]:
            with pytest.raises(Conflict, match=f"not {version}"):
                store.undo_prompt("p", from_version=version)
        assert store.prompt("p")["version"] == stack[-1]


def test_a_failed_check_needs_force_and_a_reason_which_is_audited(store: Store) -> None:
    store.add_prompt("p", prompt("a"))
    store.add_prompt("p", prompt("a", "b"))
    with pytest.raises(Conflict, match="requires b") as refusal:
        store.promote_prompt("p@2")
    with pytest.raises(BadInput, match="needs a reason"):
        store.promote_prompt("p@2", force=True)
    assert run(refusal.value.hint.partition("tondo ")[2].split()) == 0
    assert store.prompt("p")["version"] == 2
    (entry,) = (row for row in list_changes(open_platform()) if row["action"] == "force")
    assert (entry["subject"], entry["reason"]) == ("Prompt/p@2", "accepted")
    assert "over p@1: it requires b" in entry["what"]


def test_each_label_is_checked_against_its_own_version(store: Store) -> None:
    for name in "aba":
        store.add_prompt("p", prompt(name))
    assert store.promote_prompt("p@2", "test")["previous"] is None
    with pytest.raises(Conflict, match="cannot replace p@2"):
        store.promote_prompt("p@3", "test")
    (note,) = store.promote_prompt("p@3")["notes"]
    assert "only its inputs and outputs were checked" in note


def test_simultaneous_rollbacks_go_back_once(store: Store, capsys: Any) -> None:
    for number in range(3):
        store.promote_prompt(store.add_prompt("p", prompt(wording=number)))
    with ThreadPoolExecutor(4) as pool:
        results = list(pool.map(lambda _: store.undo_prompt("p"), range(4)))
    assert {(each["from"], each["to"]) for each in results} == {(3, 2)}
    hints = [each["hint"] for each in results if each.get("nothingToDo")]
    assert len(hints) == 3
    assert run(["llm", "prompts", "undo", "p"]) == 0
    assert "version 3 was already rolled back" in capsys.readouterr().out
    assert run(hints[0].partition("tondo ")[2].split()) == 0
    assert store.prompt("p")["version"] == 1
    with pytest.raises(Conflict, match="it was rolled back"):
        store.undo_prompt("p", to_version=3)


def test_a_projects_prompt_is_checked_against_the_shared_one_that_it_hides(store: Store) -> None:
    store.add_prompt("p", prompt("a"))
    store.add_prompt("bank/p", prompt("a", wording="Dear"))
    with pytest.raises(Conflict, match="shop/p@1 cannot replace p@1"):
        store.add_prompt("shop/p", prompt("b"))
    assert store.add_prompt("shop/p", prompt("b"), force=True, reason="no callers") == "shop/p@1"


def test_a_prompt_that_1_0_never_promoted_keeps_its_version(store: Store, tondo_home: Path) -> None:
    """That release stored only the versions' files, and served each as soon as it was there."""
    (folder := tondo_home / "llm/prompts/p").mkdir(parents=True)
    for version in (1, 2, 3):
        (folder / f"{version}.json").write_text(json.dumps(prompt(wording=version)))
    assert store.prompt("p")["version"] == 3
    assert store.add_prompt("p", prompt("a")) == "p@4"
    assert store.prompt("p")["version"] == 3
    assert store.undo_prompt("p") == {"from": 3, "to": 2}
