"""``tondo llm``: files, keys, routes, trying a policy, the audit; without a cluster."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tondo.app.cli import run
from tondo.app.serving.llm.service.assembly import startup_error
from tondo.genai_gateway.records.audit import AuditFile


def said(capsys: pytest.CaptureFixture[str], *arguments: str, code: int = 0) -> str:
    """What a command prints on standard output."""
    capsys.readouterr()
    assert run(["llm", *arguments]) == code
    return capsys.readouterr().out


def test_a_configuration_to_start_from(
    tondo_home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """``init`` writes it once; ``routes`` reads it; a mistake in it is said with its place."""
    assert "wrote" in said(capsys, "init")
    assert "already exists" in said(capsys, "init")
    row, embeddings = json.loads(said(capsys, "routes", "-o", "json"))
    assert embeddings["targets"] == ["local/all-MiniLM-L6-v2"]
    assert (row["model"], row["targets"], row["policy"]) == ("echo", ["echo/echo"], "standard")
    (tondo_home / "llm/gateway.yaml").write_text("modells: {}")
    assert run(["llm", "routes"]) == 2
    assert "modells is not a valid setting" in capsys.readouterr().err


def test_keys(tondo_home: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A key is printed once and kept as a digest; its limits are listed; it can be revoked."""
    text = said(capsys, "keys", "create", "robin", "--project", "p", "--usd-per-month", "5").strip()
    assert text.startswith("tondo_")
    file = tondo_home / "llm/keys.json"
    assert text not in file.read_text()
    assert file.stat().st_mode & 0o777 == 0o600
    (row,) = json.loads(said(capsys, "keys", "list", "-o", "json"))
    assert (row["name"], row["project"], row["usd_per_month"]) == ("robin", "p", 5)
    said(capsys, "keys", "create", "robin", code=1)
    said(capsys, "keys", "create", "reader", "--scopes", "chatter", code=1)
    said(capsys, "keys", "create", "reader", "--scopes", "models, embeddings", "--models", "e*, f")
    (_, row) = json.loads(said(capsys, "keys", "list", "-o", "json"))
    assert (row["scopes"], row["models"]) == (["models", "embeddings"], ["e*", "f"])
    said(capsys, "keys", "revoke", "reader")
    said(capsys, "keys", "revoke", "robin")
    assert json.loads(said(capsys, "keys", "list", "-o", "json")) == []
    said(capsys, "keys", "revoke", "robin", code=1)


def test_a_key_without_optional_fields_is_listed(
    tondo_home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The gateway accepts an entry that has only a name and a digest."""
    said(capsys, "init")
    (tondo_home / "llm/keys.json").write_text(json.dumps([{"name": "ci", "sha256": "a" * 64}]))
    row = said(capsys, "keys", "list").splitlines()[1]
    assert row.split() == ["ci", "-", "*", "*", "-", "a" * 12]


@pytest.mark.parametrize("command", [("start",), ("test-policy", "p", "gateway.yaml")])
def test_a_policy_without_its_model(
    tondo_home: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    command: tuple[str, ...],
) -> None:
    """What is missing is said at once, with the way to get it, before anything is deployed."""
    (tondo_home / "llm").mkdir(parents=True)
    monkeypatch.chdir(tondo_home / "llm")
    steps = [{"step": "topics", "topics": {"law": ["Can I sue?"]}}]
    settings = {"minilm_folder": str(tondo_home / "none"), "policies": {"p": {"steps": steps}}}
    Path("gateway.yaml").write_text(json.dumps(settings))
    assert run(["llm", *command]) == 2
    told = capsys.readouterr().err
    assert f"Error: {tondo_home}/none/vocab.txt cannot be read" in told
    assert "Hint: Run `hf download" in told


def test_a_policy_is_tried_on_a_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Each line: what is found, and what becomes of it."""
    said(capsys, "init")
    file = tmp_path / "lines"
    request = {"messages": [{"role": "user", "content": "x"}], "user": "jane@example.com"}
    tool = {"type": "function", "function": {"name": "AKIAIOSFODNN7EXAMPLE"}}
    requests = [request, {**request, "tools": [tool]}, {"messages": 5}]
    lines = ("hello", "I am jane@example.com", "AKIAIOSFODNN7EXAMPLE", *map(json.dumps, requests))
    file.write_text("\n".join(lines))
    rows = json.loads(said(capsys, "test-policy", "standard", str(file), "-o", "json"))
    assert [row["outcome"] for row in rows] == [
        *("passed", "changed", "refused"),
        *("changed", "refused", "no request"),
    ]
    assert rows[1]["becomes"] == "I am ANONYMIZED_EMAIL_0"
    assert "tools[0].name" in rows[4]["becomes"]
    said(capsys, "test-policy", "none", str(file), code=1)
    said(capsys, "test-policy", "standard", str(tmp_path / "none"), code=1)


def test_the_audit_is_checked(tondo_home: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Whole chains are said to be whole; a damaged one fails the command."""
    path = tondo_home / "llm/audit/1.jsonl"
    AuditFile(path).close()
    (row,) = json.loads(said(capsys, "audit", "-o", "json"))
    assert (row["records"], row["whole"]) == (0, True)
    path.write_text('{"hash":"0","record":{}}\n')
    assert "no, from line 1" in said(capsys, "audit", code=1)


def test_spend_without_a_cluster(capsys: pytest.CaptureFixture[str]) -> None:
    """Before anything was used there is nothing to show."""
    assert "Nothing" in said(capsys, "spend")


@pytest.mark.parametrize("command", ["start", "stop"])
def test_the_gateway_needs_a_cluster(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Without one the command says how to start it."""
    said(capsys, command, code=1)
    run(["llm", command])
    assert "tondo up" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("message", "what", "hint"),
    [
        (
            "The deployment failed to start 3 times in a row. Error:\nTraceback …\n"
            "tondo.genai_gateway.errors.ConfigurationError: there is no key\nHint: Add one.\n",
            "the gateway did not start: there is no key",
            "Add one.",
        ),
        ("KeyError: 'x'", "the gateway did not start: 'x'", ""),
        ("no room", "the gateway did not start: no room", "Run `tondo doctor`."),
    ],
)
def test_a_gateway_that_does_not_start_says_why(message: str, what: str, hint: str) -> None:
    """In one sentence, instead of Serve's traceback."""
    error = startup_error(message)
    assert (error.what, error.hint) == (what, hint)
