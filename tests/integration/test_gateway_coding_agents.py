"""Codex and Claude Code, as their makers publish them, with a model that only chats."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.servers.node import packages
from tests.support.genai_gateway.gateway_world import (
    KEY,
    ModelServer,
    Received,
    Wire,
    chat_chunks,
    one_server_each,
    open_test_gateway,
    unnamed,
)
from tests.support.genai_gateway.served_gateway import served

pytestmark = pytest.mark.release
AGENTS = {"@openai/codex": "0.177.3", "@anthropic-ai/claude-code": "2.1.358"}
# How they start without the scripts that npm would run after their installation.
CODEX, CLAUDE = "@openai/codex/bin/codex.js", "@anthropic-ai/claude-code/cli-wrapper.cjs"
QUESTION = "What is 6 * 7? Use the shell."
# The name of each agent's shell, and of the argument with the command.
SHELLS = {"exec_command": "cmd", "Bash": "command"}


async def calculate(received: Received, wire: Wire) -> None:
    """Calls the agent's shell, and then repeats the last word of its output."""
    body = received.json()
    results = [str(m["content"]) for m in body["messages"] if m["role"] == "tool"]
    if results:
        await wire.stream(chat_chunks([f"It is {results[-1].split()[-1]}."]))
        return
    (shell,) = {tool["function"]["name"] for tool in body["tools"]} & SHELLS.keys()
    arguments = json.dumps({SHELLS[shell]: "echo $((6 * 7))", "description": "Multiplies"})
    function = {"name": shell, "arguments": arguments}
    call = {"index": 0, "id": "call_1", "type": "function", "function": function}
    first, *_, end, usage, done = chat_chunks([], "tool_calls")
    called = unnamed({"choices": [{"index": 0, "delta": {"tool_calls": [call]}}]})
    await wire.stream([first, called, end, usage, done])


@pytest.fixture(scope="module")
def gateway() -> Iterator[str]:
    """The address of a gateway with this model."""

    def build(models: list[ModelServer]) -> object:
        return open_test_gateway(one_server_each({"MODEL": ("openai", models[0].url)}))

    with served(build, [calculate]) as (url, _):  # type: ignore[arg-type]
        yield f"{url}/llm"


def ask(agent: str, *arguments: str, folder: Path, **settings: str) -> str:
    """What an agent answers in an empty folder, with the settings of the manual."""
    program = packages("agents", AGENTS) / agent
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "KEY": KEY, **settings}
    done = subprocess.run(
        ["node", str(program), *arguments],
        cwd=folder,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def manual(kind: str, gateway: str) -> str:
    """The settings of this kind in the section about agents, for this gateway."""
    page = (ROOT / "docs" / "reference" / "gateway.md").read_text()
    section = page.partition("## Coding agents")[2].partition("\n## ")[0]
    (block,) = re.findall(rf"```{kind}\n(.*?)```", section, re.DOTALL)
    return str(block).replace("http://127.0.0.1:8000/llm", gateway)


def test_codex_uses_its_tools(gateway: str, tmp_path: Path) -> None:
    """It runs the command that the model calls for, and shows the answer."""
    (tmp_path / ".codex").mkdir()
    (tmp_path / ".codex" / "config.toml").write_text(manual("toml", gateway))
    assert "It is 42." in ask(CODEX, "exec", "--skip-git-repo-check", QUESTION, folder=tmp_path)


def test_claude_code_uses_its_tools(gateway: str, tmp_path: Path) -> None:
    """The same, with the variables of the manual."""
    variables = re.findall(r"(\w+)=(\S+)", manual("console", gateway).replace("$KEY", KEY))
    settings = dict(variables) | {"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1"}
    words = ("-p", QUESTION, "--allowedTools", "Bash")
    assert "It is 42." in ask(CLAUDE, *words, folder=tmp_path, **settings)
