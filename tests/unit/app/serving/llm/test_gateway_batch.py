"""Answers for every row of a file, on the machine that has it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tondo.app.errors import BadInput, Unavailable
from tondo.app.serving.llm.service import batch
from tondo.app.serving.llm.service.batch import RowRequest, run_llm_batch
from tondo.app.serving.llm.service.responses import ResponseLog, RowResponse
from tondo.genai_gateway.errors import GatewayError

REQUEST = RowRequest(model="echo", column="text")


class Client:
    """A gateway that shouts, and does not answer some."""

    def __init__(self, *address: str) -> None:
        assert address == ("http://here", "key")

    async def __aenter__(self) -> Client:
        """Opens it."""
        return self

    async def __aexit__(self, *error: object) -> None:
        """Closes it."""

    async def complete(self, body: Any) -> tuple[str, str]:
        """The answer to a chat request."""
        text: str = body["messages"][0]["content"]
        ASKED.append(text)
        if text in BROKEN:
            raise RuntimeError("no JSON")
        if text.endswith("7"):
            raise Unavailable("the model does not answer")
        return text.upper(), "length" if text == "long" else "stop"

    async def embed(self, model: str, texts: list[str]) -> list[list[float]]:
        """One vector per text; there is none for an empty one."""
        ASKED.extend(texts)
        if "" in texts:
            raise GatewayError("an empty text")
        return [[len(text), 1.0] for text in texts]


ASKED: list[str] = []
BROKEN: set[str] = set()


@pytest.fixture(autouse=True)
def gateway(monkeypatch: pytest.MonkeyPatch) -> None:
    """What requests go to."""
    monkeypatch.setattr(batch, "LlmClient", Client)
    ASKED.clear()
    BROKEN.clear()


def asked(folder: Path, texts: list[str], request: RowRequest = REQUEST) -> tuple[int, int]:
    """Answers a file with these texts, which stays the same between two calls."""
    path, address = folder / "asked.parquet", ("http://here", "key")
    if not path.exists() or pq.read_table(path)["text"].to_pylist() != texts:
        pq.write_table(pa.table({"text": texts}), path)
    return run_llm_batch(path, folder / "out", request, address, 2, 4, here=True)


def test_every_row_has_its_answer(tmp_path: Path) -> None:
    """In their order, over several batches; what a failed row cost the others is nothing."""
    texts = [f"row {number}" for number in range(1_000)]
    assert asked(tmp_path, texts) == (1_000, 100)
    table = pq.read_table(tmp_path / "out")
    assert table["text"].to_pylist() == texts
    answers = zip(table["answer"].to_pylist(), table["error"].to_pylist(), strict=True)
    expected = [(None, "the model does not answer") if t.endswith("7") else (t.upper(), "")
                for t in texts]  # fmt: skip
    assert list(answers) == expected
    with pytest.raises(BadInput, match="already exists"):
        asked(tmp_path, ["again"])


def test_what_breaks_off_goes_on(tmp_path: Path) -> None:
    """Answers are not paid for twice, and a partial result never looks complete."""
    texts = [f"row {number}" for number in range(100)]
    BROKEN.add("row 50")
    with pytest.raises(RuntimeError):
        asked(tmp_path, texts)
    assert not (tmp_path / "out").exists()
    with pytest.raises(BadInput, match="unfinished batch with different input or options"):
        asked(tmp_path, texts, replace(REQUEST, model="other"))
    first = set(ASKED)
    ASKED.clear()
    BROKEN.clear()
    assert asked(tmp_path, texts) == (100, 10)
    # Those at once with the broken one, and those without an answer, are asked again.
    assert len(set(ASKED) & first) <= 8 + 10
    assert pq.read_table(tmp_path / "out")["text"].to_pylist() == texts
    assert sorted(path.name for path in tmp_path.iterdir()) == ["asked.parquet", "out"]


def test_a_wrong_model_can_be_corrected(tmp_path: Path) -> None:
    """Without any answer, there is nothing that another request could lose."""
    BROKEN.add("a")
    with pytest.raises(RuntimeError):
        asked(tmp_path, ["a"], replace(REQUEST, model="typo"))
    BROKEN.clear()
    assert asked(tmp_path, ["a"]) == (1, 0)


def test_half_a_line_is_no_answer(tmp_path: Path) -> None:
    """As a machine leaves it that stops while it writes."""
    log = ResponseLog(tmp_path)
    log.add(0, RowResponse(error="busy"))
    log.add(0, RowResponse("yes"))
    (tmp_path / "other.jsonl").write_bytes(b'[1,"no",""]\n[2,"ma')
    assert log.answers() == {0: RowResponse("yes"), 1: RowResponse("no")}


def test_texts_are_embedded_together(tmp_path: Path) -> None:
    """A text that fails costs the others nothing."""
    texts = ["a", "bb", "", "cccc"]
    request = replace(REQUEST, embeds=True)
    assert asked(tmp_path, texts, request) == (4, 1)
    table = pq.read_table(tmp_path / "out")
    assert table["answer"].to_pylist() == [[1, 1], [2, 1], None, [4, 1]]
    assert table["error"].to_pylist() == ["", "", "an empty text", ""]


def test_answers_that_were_cut_off_are_marked(tmp_path):
    assert asked(tmp_path, ["a", "long", "7"]) == (3, 1)
    reasons = pq.read_table(tmp_path / "out")["answer_finish_reason"].to_pylist()
    assert reasons == ["stop", "length", ""]
    assert batch.count_incomplete_answers(tmp_path / "out") == 1


def test_a_log_without_finish_reasons_is_read(tmp_path):
    (tmp_path / "node-1.jsonl").write_text('[0,"A",""]\n')
    assert ResponseLog(tmp_path).answers() == {0: RowResponse("A")}
