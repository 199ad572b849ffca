"""Types the manual's blocks as a reader would, and compares what they print.

A block with a file name after its language is written to that file. Blocks of ``sh`` and ``python``
are run; a ``text`` right after one is its output. Those of ``console`` and ``py`` need something
that a test does not have, such as another machine.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.support.app.installation import Installation
from tests.support.paths import ROOT

GUIDES = (
    *("getting-started", "own-data"),
    *(f"guides/{name}" for name in ("training", "tuning", "ray-jobs", "neural-networks")),
    *("guides/import-model", "guides/registry", "guides/serving", "reference/serving"),
    *(f"guides/{name}" for name in ("rollouts", "experiments", "automation")),
    *("guides/nightly-scoring", "guides/monitoring"),
    *(f"guides/{name}" for name in ("alerts", "streams", "gateway", "prompts", "guardrails")),
    *(f"operate/{name}" for name in ("teams", "scaling", "audit", "backup", "erasure")),
)
"""The pages that continue one project, in their order."""
_BLOCK = re.compile(r"^```(\w+)(?: (\S+))?\n(.*?)^```\n(?:\n```text\n(.*?)^```$)?", re.M | re.S)
# Whatever has a digit may differ: numbers, times, ids, and addresses with a port.
_VARYING = re.compile(r"[-+]?[\w.,:+-]*\d[\w.,:%+-]*")


@dataclass(frozen=True)
class Block:
    """A block of a page; ``output`` is None if the page does not show it."""

    language: str
    file: str | None
    text: str
    output: str | None


def blocks(page: str) -> Iterator[Block]:
    """The blocks of a page in docs/."""
    for match in _BLOCK.finditer((ROOT / "docs" / f"{page}.md").read_text()):
        yield Block(*match.groups())


def is_shown(printed: str, shown: str) -> bool:
    """Whether a page shows this output, apart from numbers, spacing and the order of lines.

    In a line, … stands for any text; as a line, for any further lines.
    """
    lines, expected = _lines(printed), _lines(shown)
    patterns = [".*".join(map(re.escape, line.split("…"))) for line in expected if line != "…"]
    is_complete = "…" in expected or len(lines) == len(expected)
    return is_complete and all(any(re.fullmatch(p, line) for line in lines) for p in patterns)


def _lines(text: str) -> list[str]:
    return ["".join(line.split()) for line in _VARYING.sub("#", text).splitlines() if line.strip()]


class Reader:
    """One shell, which keeps its folder and its exported variables from block to block."""

    def __init__(self, installation: Installation, state: Path) -> None:
        self._installation, self._state = installation, state
        state.touch()

    def follow(self, block: Block) -> str:
        """Writes or runs a block, and returns all that it printed. Fails if a command does."""
        text = self._here(block.text)
        if block.file:
            return self.type(
                f"mkdir -p $(dirname {block.file}); cat > {block.file} <<'EOF'\n{text}EOF"
            )
        if block.language == "python":
            return self.type(f"python - <<'EOF'\n{text}EOF")
        return self.type(text) if block.language == "sh" else ""

    def type(self, commands: str) -> str:
        """Runs commands, and returns all that they printed."""
        keep = f'{{ export -p; echo "cd $PWD"; }} > {self._state}'
        script = f"source {self._state}; set -eo pipefail; exec 2>&1\n{commands}\n{keep}"
        done = self._installation.run("bash", "-c", script)
        assert done.returncode == 0, f"{commands}\n{done.stdout}"
        return done.stdout

    def _here(self, text: str) -> str:
        places = {
            "127.0.0.1:8000": f"127.0.0.1:{self._installation.port('TONDO_HTTP_PORT')}",
            "127.0.0.1:8265": f"127.0.0.1:{self._installation.port('TONDO_DASHBOARD_PORT')}",
            ".tondo/": f"{self._installation.home}/",
        }
        for written, real in places.items():
            text = text.replace(written, real)
        return text
