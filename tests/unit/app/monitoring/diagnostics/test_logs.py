"""What processes have logged is found by its text and time, whatever else is in their files."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from tests.support.app.downtime import door
from tests.support.app.explaining import served
from tests.support.training.learnable_flights import flights_frame
from tests.support.training.learnt import learnt
from tondo.app.installation.compose import open_platform
from tondo.app.installation.log_files import remove_logs_before
from tondo.app.monitoring.diagnostics.service.logs import earlier_run_warnings, read_log_lines
from tondo.app.monitoring.slo.service.ledger import SloLedger
from tondo.features.durations import HOUR, SECOND
from tondo.training.trainers.xgboost import LocalTrainer


def line(time: float, **more: Any) -> dict[str, Any]:
    """A line as the platform logs it."""
    return {"time": time, "level": "ERROR", "logger": "tondo.serving", "message": "failed", **more}


def test_only_lines_of_the_platform_are_found(tmp_path: Path) -> None:
    """Ray's own, torn ones, those of others and those from before are left out."""
    wanted = [line(20, request_id='a"1'), line(30, request_id='a"1')]
    others = [
        line(20, request_id="b"),
        line(5, request_id='a"1'),
        {"time": 40, "request_id": 'a"1'},
    ]
    texts = [json.dumps(each) for each in (*wanted, *others)]
    noise = [':actor_name:ServeReplica a"1', "{torn", '{"request_id": "a\\"1"', "[1]"]
    (tmp_path / "worker-1.err").write_text("\n".join([*noise, *texts]) + "\n")
    (tmp_path / "gcs_server.out").write_text(texts[0])
    old = tmp_path / "worker-0.err"
    old.write_text(texts[0])
    os.utime(old, (9, 9))
    assert list(read_log_lines(tmp_path, 'a"1', 10)) == wanted
    assert len(list(read_log_lines(tmp_path, "", 10))) == 3


def test_the_lines_of_a_crashed_process_are_found_after_ray_moved_its_file(tmp_path):
    (file := tmp_path / "worker-1.err").write_text(json.dumps(line(20)))
    (tmp_path / "old").mkdir()
    lines = read_log_lines(tmp_path, "", 10)
    assert next(lines) == line(20)
    file.rename(tmp_path / "old" / file.name)
    assert [*lines] == []
    assert [*read_log_lines(tmp_path, "", 10)] == [line(20)]


def test_only_old_logs_of_ended_processes_are_deleted(tmp_path):
    patterns = "old/worker-ab-01000000-{}.err.1", "python-core-driver-ab_{}.log"
    ended, alive = ([each.format(pid) for each in patterns] for pid in (2**23, os.getpid()))
    kept = [*alive, "raylet.out", f"job-driver-train-{2**23}.log", f"worker-ab-01-{2**23}.out"]
    ended.append("runtime_env_setup-0a000000.log")
    (tmp_path / "old").mkdir()
    for name in (*ended, *kept):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (11, 11) if name == kept[-1] else (9, 9))
    remove_logs_before(tmp_path, 10)
    assert [name for name in (*ended, *kept) if (tmp_path / name).exists()] == kept


def test_lines_from_before_a_start_are_reported_as_missing() -> None:
    """Only if the platform ran before, in the time that was asked for."""
    platform = open_platform()
    now, ledger = platform.clock.now(), SloLedger(platform.home.levels)
    first, stopped, second = now - 5 * HOUR, now - 3 * HOUR, now - HOUR
    ledger.observe([door("first", first, stopped)], stopped)
    assert earlier_run_warnings(platform.home, platform.clock, first / SECOND, 0) == []
    ledger.observe([door("second", second, now)], now)
    (warning,) = earlier_run_warnings(platform.home, platform.clock, second / SECOND, first)
    assert "earlier log lines are not included" in warning["message"]
    assert (
        earlier_run_warnings(platform.home, platform.clock, second / SECOND, stopped + HOUR) == []
    )


def test_the_predictions_of_a_request_are_known(tmp_path: Path, tondo: Any) -> None:
    """Also while the platform is down; a request that nobody made is no error."""
    frame = flights_frame(1_000)
    served(learnt(tmp_path, frame, LocalTrainer(), framework="xgboost").package)
    found = tondo("logs", "--request", "r1", "-o", "json").data
    assert [(row["about"]["request_id"], row["about"]["row"]) for row in found] == [
        ("r1", 0),
        ("r1", 1),
    ]
    assert "flights.late:1 (champion) predicted 0." in tondo("logs", "--request", "r1").out
    assert tondo("logs", "--request", "r99").out == "no log entries found for request r99\n"
    assert tondo("logs", "--since", "soon").code == 2
