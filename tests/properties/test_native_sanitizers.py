"""The tests of the C module also pass under AddressSanitizer and UBSan."""

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

HERE = Path(__file__).parent
TESTS = (
    "test_native_blocks.py",
    "test_native_nearest.py",
    "test_native_reader.py",
    "test_compiled.py",
)
RUN = """
import importlib.util, sys, pytest
spec = importlib.util.spec_from_file_location("tondo.features.native", sys.argv[1])
module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(module)
from tondo.features.compiled import native
assert native is module
sys.exit(pytest.main(["-qxs", "-m", "", "-p", "no:cacheprovider", *sys.argv[2:]]))
"""


@pytest.mark.thorough
@pytest.mark.timeout(1_200)
@pytest.mark.skipif(sys.platform != "linux", reason="it preloads GCC's runtime")
def test_no_memory_error_and_no_undefined_behavior(tmp_path):
    module, source = tmp_path / "native.so", HERE.parents[1] / "features/csrc/module.c"
    flags = (
        "-g -O1 -shared -fPIC -ffp-contract=off -fsanitize=address,undefined -fno-sanitize-recover"
    )
    include = sysconfig.get_paths()["include"]
    subprocess.run(["gcc", *flags.split(), "-I", include, "-o", module, source, "-lm"], check=True)
    libraries = [
        subprocess.getoutput(f"gcc -print-file-name={n}") for n in ("libasan.so", "libstdc++.so")
    ]
    variables = {
        "LD_PRELOAD": " ".join([*libraries, os.environ.get("LD_PRELOAD", "")]),
        "ASAN_OPTIONS": "detect_leaks=0:malloc_context_size=0:allocator_may_return_null=1",
        "PYTHONMALLOC": "malloc",  # so that each object has its own bounds
    }
    command = [sys.executable, "-c", RUN, module, *(HERE / name for name in TESTS)]
    subprocess.run(command, env=os.environ | variables, check=True)
