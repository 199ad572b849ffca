"""Damaged and hostile model files are refused as data; no process dies or hangs of one."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st
from safetensors.numpy import load as load_arrays
from safetensors.numpy import save as save_arrays
from safetensors.torch import save

from tests.support.training.hostile_models import (
    COLUMNS,
    GREEDY,
    graph_without_missing_values,
    hostile_boosters,
    hostile_graphs,
    whole_booster,
    whole_graph,
    written,
)
from tondo.features.errors import BadInput, DamagedData, NotFound
from tondo.training.package import open_runtime
from tondo.training.package.child import run_in_subprocess
from tondo.training.package.intake import (
    FRAMEWORK_BY_SUFFIX,
    ExternalModel,
    ImportSpec,
    ingest_model_file,
    verify_model_file,
)
from tondo.training.package.parity import decide_parity
from tondo.training.package.runtimes.conversion import convert_to_onnx
from tondo.training.package.runtimes.modules import Mlp
from tondo.training.package.structure import check_structure
from tondo.training.package.structure.tensors import Architecture

NOISY = """
import os

def work(text):
    print("noise", flush=True)
    os.system("echo noise; echo '[bt] (8) /lib/libffi.so.8' >&2")
    return eval(text)
"""
NATIVE = bytes(whole_booster().save_raw("ubj"))


@pytest.fixture(scope="module")
def trees(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """A whole tree ensemble as ONNX."""
    folder = tmp_path_factory.mktemp("whole")
    (folder / "model.ubj").write_bytes(NATIVE)
    convert_to_onnx(folder / "model.ubj", folder / "model.onnx", COLUMNS)
    return (folder / "model.onnx").read_bytes()


@pytest.fixture(scope="module")
def arrays(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """The same trees as arrays."""
    folder = tmp_path_factory.mktemp("arrays")
    (folder / "model.ubj").write_bytes(NATIVE)
    decide_parity(folder, "xgboost", np.zeros((1, COLUMNS), np.float32))
    return (folder / "trees.safetensors").read_bytes()


def network(module: str = "mlp", **arguments: Any) -> bytes:
    """A whole network, which may be said to be another one than it is."""
    about = {"columns": COLUMNS, "hidden": [8], **arguments}
    tensors = Mlp(COLUMNS, [8]).state_dict()
    return bytes(save(tensors, Architecture(module, about).metadata()))


def _without_objective() -> bytes:
    model = orjson.loads(whole_booster().save_raw("json"))
    del model["learner"]["objective"]
    return orjson.dumps(model)


def refusal(folder: Path, name: str, ending: str, content: bytes) -> str:
    """Why the structure of a file is refused."""
    path = written(folder, name, ending, content)
    with pytest.raises(DamagedData) as refused:
        check_structure(FRAMEWORK_BY_SUFFIX[ending], path, COLUMNS)
    return refused.value.what


@pytest.mark.parametrize(
    ("name", "ending", "content"), [pytest.param(*h, id=h[0]) for h in hostile_boosters()]
)
def test_a_hostile_booster_is_refused_as_data(
    tmp_path: Path, name: str, ending: str, content: bytes
) -> None:
    """Cut off, cyclic, out of range or larger than itself: XGBoost never sees it."""
    assert refusal(tmp_path, name, ending, content)


def test_hostile_graphs_are_refused_as_data(tmp_path: Path, trees: bytes) -> None:
    """External data, huge shapes and broken trees: ONNX Runtime never sees them."""
    found = {h[0]: refusal(tmp_path, *h) for h in hostile_graphs(trees) if h[0] not in GREEDY}
    assert "another file" in found["onnx-external-data"]


@pytest.mark.parametrize(
    "parameters",
    [
        {"booster": "dart"},
        {"booster": "gblinear"},
        {"objective": "reg:squarederror"},
        {"tree_method": "exact", "gamma": 5.0, "max_depth": 8},
        {"num_parallel_tree": 2, "subsample": 0.5},
    ],
)
def test_a_whole_booster_passes(tmp_path: Path, parameters: dict[str, Any]) -> None:
    """Nothing that XGBoost itself makes is refused, pruned trees included."""
    booster = whole_booster(**parameters)
    for name in ("m.ubj", "m.json"):
        booster.save_model(tmp_path / name)
        check_structure("xgboost", tmp_path / name, COLUMNS)


@given(data=st.data())
def test_any_damage_is_refused_or_harmless(
    tmp_path_factory: pytest.TempPathFactory, trees: bytes, data: st.DataObject
) -> None:
    """Whatever is cut, flipped or put in, the check ends with an answer and no other error."""
    ending, whole = data.draw(
        st.sampled_from([(".ubj", NATIVE), (".onnx", trees), (".safetensors", network())])
    )
    start = data.draw(st.integers(0, len(whole)))
    end = data.draw(st.integers(start, min(len(whole), start + 64)))
    content = whole[:start] + data.draw(st.binary(max_size=16)) + whole[end:]
    path = written(tmp_path_factory.getbasetemp(), "damaged", ending, content)
    with suppress(DamagedData):
        check_structure(FRAMEWORK_BY_SUFFIX[ending], path, COLUMNS)


def test_hostile_arrays_are_refused(tmp_path: Path, arrays: bytes) -> None:
    """A cycle, a node or column out of range, a leaf that leads on: nobody walks down there."""
    path = tmp_path / "trees.safetensors"
    path.write_bytes(arrays)
    check_structure("trees", path, COLUMNS)
    # The first node is a root that looks at a column, the last one a leaf.
    for name, place, value in (
        *(("left", 0, 0), ("left", 0, 1 << 30), ("left", 0, -2), ("left", -1, 0)),
        *(("column", 0, 2 * COLUMNS), ("column", 0, -1), ("column", -1, 0), ("split", -1, 0)),
        *(("about", 0, 0), ("about", 0, 1 << 30), ("about", 1, 1 << 30), ("about", 1, 1)),
    ):
        changed = load_arrays(arrays)
        changed[name][place] = value
        path.write_bytes(save_arrays(changed))
        with pytest.raises(DamagedData):
            check_structure("trees", path, COLUMNS)
    with pytest.raises(DamagedData):
        check_structure("trees", path, COLUMNS + 1)


@given(data=st.data())
def test_damaged_arrays_are_refused_or_harmless(
    tmp_path_factory: pytest.TempPathFactory, arrays: bytes, data: st.DataObject
) -> None:
    """Whatever byte is another one, the check ends with an answer; who passes can be walked."""
    place = data.draw(st.integers(0, len(arrays) - 1))
    content = arrays[:place] + data.draw(st.binary(min_size=1, max_size=1)) + arrays[place + 1 :]
    path = written(tmp_path_factory.getbasetemp(), "trees", ".safetensors", content)
    with suppress(DamagedData):
        check_structure("trees", path, COLUMNS)
        runtime = open_runtime("trees", path.parent)
        assert runtime.predict(np.zeros((2, COLUMNS), np.float32)).shape == (2,)


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (network()[:-5], "truncated"),
        (network("os.system"), "not installed"),
        (network(columns=9), "expects 9 columns"),
        (network(hidden=[1 << 40]), "do not match the module"),
        (network(hidden=[8, 8]), "do not match the module"),
        (network(shell="rm"), "do not match the module"),
        (bytes(save({"w": torch.zeros(3)})), "does not specify a module"),
    ],
)
def test_a_hostile_network_is_refused(tmp_path: Path, content: bytes, why: str) -> None:
    """Tensors run in no module that was not let in, and none larger than their file."""
    path = written(tmp_path, "model", ".safetensors", content)
    with pytest.raises(DamagedData, match=why):
        verify_model_file(path, ImportSpec(COLUMNS))


def test_what_is_taken_in_was_tried(tmp_path: Path) -> None:
    """Whole files come out as their runtimes read them, JSON as UBJ."""
    graph = written(tmp_path, "theirs", ".onnx", whole_graph())
    assert ingest_model_file(graph, ImportSpec(COLUMNS)) == ExternalModel("onnx", whole_graph())
    text = written(tmp_path, "theirs", ".JSON", whole_booster().save_raw("json"))
    assert verify_model_file(text, ImportSpec(COLUMNS)) == NATIVE


@pytest.mark.parametrize(
    ("ending", "content", "why"),
    [
        (".ubj", NATIVE.replace(b"logistic", b"logistoc"), "Unknown objective function: `binary:l"),
        pytest.param(
            *(".json", _without_objective(), "a part of it is missing"), marks=pytest.mark.thorough
        ),
        (
            ".onnx",
            whole_graph().replace(b"missing", b"miss\xffng", 1),
            "onnx could not load the model: ",
        ),
        (".onnx", whole_graph(opset=99), "onnx could not load the model: ONNX Runtime only *guar"),
        pytest.param(
            *(".safetensors", network(hidden=[9])),
            "torch could not load the model: the saved tensors do not",
            marks=pytest.mark.thorough,
        ),
    ],
)
def test_the_reason_of_a_refusal_is_a_sentence(
    tmp_path: Path, ending: str, content: bytes, why: str
) -> None:
    """No stack frame, source file or other noise of a native library gets into it."""
    with pytest.raises(DamagedData) as refused:
        ingest_model_file(written(tmp_path, "theirs", ending, content), ImportSpec(COLUMNS))
    assert refused.value.what.startswith(f"theirs{ending} was rejected: {why}")
    assert not re.search(r"\n|\[bt\]|\.so\b|\.cc:|\.h:|Error\]", refused.value.what)
    assert refused.value.hint


@pytest.mark.thorough
def test_a_child_answers_with_nothing_but_its_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What a library prints is not taken for a part of it, nor for the reason of a failure."""
    (tmp_path / "noisy.py").write_text(NOISY)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    assert run_in_subprocess("noisy:work", "b'the answer'") == b"the answer"
    with pytest.raises(DamagedData, match=r"^division by zero$"):
        run_in_subprocess("noisy:work", "1 / 0")
    with pytest.raises(DamagedData, match=r"^the subprocess exited with status 7$"):
        run_in_subprocess("noisy:work", "os._exit(7)")


@pytest.mark.thorough
def test_what_no_check_foresees_ends_with_its_child(tmp_path: Path, trees: bytes) -> None:
    """A graph that wants 40 GB on the way, a crash, a hang: an error here, in the same process."""
    before = os.getpid()
    greedy = next(h for h in hostile_graphs(trees) if h[0] == GREEDY[0])
    with pytest.raises(DamagedData, match="was rejected") as refused:
        ingest_model_file(written(tmp_path, *greedy), ImportSpec(COLUMNS))
    assert refused.value.hint
    with pytest.raises(DamagedData, match=r"subprocess crashed \(signal 11\)"):
        run_in_subprocess("builtins:exec", "import os; os.kill(os.getpid(), 11)")
    with pytest.raises(DamagedData, match="did not finish within 1 s"):
        run_in_subprocess(
            "builtins:exec", "import threading; threading.Event().wait()", timeout=1.0
        )
    assert os.getpid() == before


def test_a_model_must_answer_for_missing_values(tmp_path: Path) -> None:
    """A feature may always be missing, and then NaN is no answer."""
    path = written(tmp_path, "model", ".onnx", graph_without_missing_values())
    with pytest.raises(DamagedData, match="missing values"):
        verify_model_file(path, ImportSpec(COLUMNS))


def test_what_is_no_model_file_is_bad_input(tmp_path: Path) -> None:
    """A pickle is not opened, and a file that is not there is not found."""
    with pytest.raises(BadInput, match="not a supported type of model file"):
        ingest_model_file(written(tmp_path, "model", ".pkl", b"cos\nsystem\n"), ImportSpec(COLUMNS))
    with pytest.raises(NotFound):
        ingest_model_file(tmp_path / "none.ubj", ImportSpec(COLUMNS))


def test_a_check_gets_no_credentials(monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    monkeypatch.setenv("PIP_TIMEOUT", "9")
    names = run_in_subprocess("builtins:eval", "b' '.join(__import__('os').environb)").split()
    assert b"PIP_TIMEOUT" in names
    assert b"AWS_SECRET_ACCESS_KEY" not in names
