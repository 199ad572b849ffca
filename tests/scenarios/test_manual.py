"""The first steps and the guides, typed in order in an empty folder."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from tests.support.app.installation import Installation, installed, wait_until
from tests.support.app.manual import GUIDES, Reader, blocks, is_shown

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1_800)]


def test_the_guides_print_what_they_show(tmp_path: Path) -> None:
    """With the default settings; what they leave is then served as under a service manager."""
    with installed(tmp_path, TONDO_HTTP_API="auto", TONDO_SERVING_REPLICAS="auto") as platform:
        reader, different = Reader(platform, tmp_path / "shell"), {}
        for page in GUIDES:
            for block in blocks(page):
                printed = reader.follow(block)
                if block.output is not None and not is_shown(printed, block.output):
                    different[f"{page}: {block.text}"] = printed
            if page == "guides/prompts":
                check_a_batch_on_the_cluster(reader, tmp_path / "shop")
        assert different == {}
        check_the_foreground(platform)


def check_a_batch_on_the_cluster(reader: Reader, folder: Path) -> None:
    """The guide's own table is too small for it."""
    reader.type("(echo country; seq -f land%g 300) > lands.csv")
    assert "wrote 300 rows" in reader.type("tondo llm batch lands.csv lands --prompt capital")
    rows = pq.read_table(folder / "lands").to_pylist()
    assert all(row["answer"].endswith(f"the capital of {row['country']}?") for row in rows)


def check_the_foreground(platform: Installation) -> None:
    """``up --block`` serves until SIGTERM, and leaves nothing behind."""
    command = [platform.python, "-m", "tondo", "up", "--block"]
    output = platform.folder / "foreground.log"
    with output.open("w") as log:
        process = subprocess.Popen(command, env=dict(platform.environment), stdout=log, stderr=log)
    try:
        wait_until(lambda: "up in" in output.read_text() or process.poll(), 300, "it is up")
        platform.tondo("wait", "Deployment/returns", "--for", "Ready")
        assert platform.data("predict", "returns", "--example")["degradation"]["level"] == 0
        started = platform.processes()
        process.terminate()
        assert process.wait(120) == 0, output.read_text()
    finally:
        process.kill()
        process.wait()
    assert "processes stopped" in output.read_text()
    assert [each for each in started if each.is_running() and each.status() != "zombie"] == []
