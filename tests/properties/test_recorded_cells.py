"""Cells, checkpoints and values keep their bits, whether the hot paths are compiled or not."""

import subprocess
import sys

import pytest

from tests.support.features.recorded_cells import digest
from tests.support.paths import ROOT

# Computed at 086856235, whose implementation was another.
RECORDED = ["8a4638b178512a8a", "2b17622c32c78c4b", "a5971024e201309b", "785b3f2ab96b9ec2"]
INTERPRETED = """
import sys, tondo
from tondo.features.compiled import CompiledFinder, is_compiled
sys.meta_path[:] = [each for each in sys.meta_path if not isinstance(each, CompiledFinder)]
from tests.support.features.recorded_cells import digest
print(is_compiled(), *map(digest, range(4)))
"""


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(4))
def test_compiled_code_gives_the_recorded_bits(seed):
    assert digest(seed) == RECORDED[seed]


@pytest.mark.thorough
def test_interpreted_code_gives_the_recorded_bits():
    output = subprocess.check_output([sys.executable, "-c", INTERPRETED], cwd=ROOT, text=True)
    assert output.split() == ["False", *RECORDED]
