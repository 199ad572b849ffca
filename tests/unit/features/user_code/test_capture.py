"""Captured code behaves like the original, and its digest follows only what it uses."""

import importlib
import linecache
import sys
from textwrap import dedent
from types import ModuleType

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.features.errors import DefinitionError
from tondo.features.user_code.capture import capture

HELPERS = """
RATE = 3
def round(x): return "shadowed"
def scale(x): return x * RATE, round(x)
def unused(): return 1
"""
PROGRAMS = {
    "same names in two modules": """
        from shop_helpers import scale
        RATE = 10
        def run(x): return scale(x), RATE, round(x / 3), [RATE for RATE in "ab"], f"{RATE}"
    """,
    "a changed module attribute": """
        import shop_helpers
        shop_helpers.RATE = 7
        def run(x): return shop_helpers.scale(x), shop_helpers.RATE
    """,
    "closures and defaults from a loop": """
        def make(n):
            def add(x): return x + n
            return add
        STEPS = [make(1), make(2), *(lambda x, k=k: x * k for k in (5, 6)),
                 lambda x: 1, lambda x: 2]
        def run(x): return [step(x) for step in STEPS]
    """,
    "a registry that its members read": """
        RULES = {}
        def rule(function):
            RULES[function.__name__] = function
            return function
        @rule
        def run(x): return x if x < 1 else RULES["run"](x - 1) + len(RULES)
    """,
    "decorators": """
        import functools, contextlib, numpy as np
        def twice(function):
            @functools.wraps(function)
            def wrapper(x): return 2 * function(x), function.__name__
            return wrapper
        @functools.cache
        def fib(n): return n if n < 2 else fib(n - 1) + fib(n - 2)
        @contextlib.contextmanager
        def seven(): yield 7
        @twice
        @np.errstate(all="ignore")
        def run(x):
            with seven() as n: return fib(x + n)
    """,
    "classes": """
        import enum
        from dataclasses import dataclass, field
        from typing import ClassVar, TypedDict
        SIZE = 2
        class Kind(enum.Enum):
            A = enum.auto()
            B = "b"
        class Out(TypedDict):
            a: int
        class Base:
            SIZE = SIZE
            limit = 1
            def get(self, k=SIZE): return self.limit + self.SIZE + DEFAULT.rate + k
        @dataclass(frozen=True)
        class Settings(Base):
            unit: ClassVar[str] = "m"
            rate: float = 1.0
            tags: list = field(default_factory=list)
            hidden: int = field(default=4, init=False, repr=False)
            @property
            def total(self): return super().get()
        Base.limit, SIZE = 50, 9
        DEFAULT = Settings(2.5, [Kind.B])
        def run(x): return Settings(x), DEFAULT.total, DEFAULT.tags, Kind.A.value, Out(a=x)
    """,
    "defaults of methods": """
        K = 1
        class Scale:
            def by(self, k=K): return k
        K = 2
        def run(x): return Scale().by()
    """,
    "library objects": """
        import os.path, re, xml.sax.saxutils, numpy as np
        from collections import defaultdict
        from hashlib import sha256
        from functools import partial
        from math import inf
        FIND = re.compile("A", re.I).findall
        TABLE = defaultdict(int, a=np.float32(0.1), b=np.eye(2),
                            c=partial(int, base=2), d=str.upper)
        def run(x):
            return (FIND("aA"), TABLE["z"], TABLE["a"], TABLE["b"],
                    TABLE["c"]("11"), TABLE["d"]("a"),
                    sha256(b"").hexdigest(), os.path.basename("a/b"),
                    xml.sax.saxutils.escape("<"), inf)
    """,
    "state": """
        SEEN = ALIAS = []
        def counter():
            n = 0
            def step():
                nonlocal n
                n += 1
                return n
            return step
        step = counter()
        def run(x):
            global LATE
            LATE = x
            SEEN.append(step())
            return ALIAS, LATE
    """,
}


@pytest.fixture
def define(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)

    def forget():
        for name in ("shop_code", "shop_helpers", "captured_code"):
            sys.modules.pop(name, None)

    def define(text, helpers=HELPERS):
        forget()
        (tmp_path / "shop_helpers.py").write_text(helpers)
        (tmp_path / "shop_code.py").write_text(dedent(text))
        importlib.invalidate_caches()
        return importlib.import_module("shop_code").run

    yield define
    forget()


def restore(bundle):
    module = sys.modules["captured_code"] = ModuleType("captured_code")
    exec(bundle.code["captured_code.py"], vars(module))
    return getattr(module, bundle.manifest["entry"].partition(":")[2])


@pytest.mark.sampled
@pytest.mark.parametrize("name", PROGRAMS)
def test_captured_code_equals_the_original(define, name):
    original = define(PROGRAMS[name])
    bundle = capture(original)
    assert "import shop" not in bundle.code["captured_code.py"]
    copy = restore(bundle)
    assert [repr(copy(x)) for x in (0, 5)] == [repr(original(x)) for x in (0, 5)]
    assert (
        capture(define("\n\nOTHER = 1  # moved\n" + dedent(PROGRAMS[name]))).digest == bundle.digest
    )


SCALARS = (
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | st.text()
    | st.binary()
    | st.dates()
    | st.datetimes()
    | st.times()
    | st.timedeltas()
    | st.decimals()
    | st.fractions()
    | st.uuids()
)


@given(
    st.recursive(
        SCALARS, lambda x: st.lists(x) | st.tuples(x) | st.dictionaries(st.text(), x), max_leaves=6
    )
)
def test_constants_are_recreated_exactly(value):
    assert repr(restore(capture(lambda: value))()) == repr(value)


@pytest.mark.parametrize("is_lazy", [False, True])
def test_the_digest_follows_helpers_files_and_requirements(define, tmp_path, is_lazy):
    lines = ["from shop_helpers import scale", "def run(x):"]
    text = (f"{lines[1]}\n {lines[0]}" if is_lazy else "\n".join(lines)) + "\n return scale(x)"

    def digest(helpers=HELPERS, data="a", pin="h3==4.3.1"):
        (tmp_path / "data.txt").write_text(data)
        return capture(define(text, helpers), files=["data.txt"], requirements=[pin]).digest

    changed = digest(HELPERS.replace("3", "4")), digest(data="b"), digest(pin="h3==4.3.0")
    assert len({digest(), *changed}) == 4
    assert digest(HELPERS.replace('"', "'") + "# a comment") == digest()
    assert (digest(HELPERS.replace("return 1", "return 2")) == digest()) is not is_lazy


def test_the_digest_is_the_same_in_every_release(define):
    """Otherwise an upgrade of Tondo or Python would change the fingerprints of views."""
    digests = [capture(define(text)).digest[:6] for text in PROGRAMS.values()]
    assert " ".join(digests) == "7ca21e 287bf7 07c291 356ccb 11c067 3bef6e 93191f 40d076 ee5b78"


def test_a_notebook_cell_is_captured(monkeypatch):
    cell = "class Limits:\n    top = 4\ndef run(x): return min(x, Limits.top)\n"
    monkeypatch.setitem(linecache.cache, "<cell-1>", (1, None, cell.splitlines(True), "<cell-1>"))
    monkeypatch.setitem(sys.modules, "__main__", notebook := ModuleType("__main__"))
    exec(compile(cell, "<cell-1>", "exec"), vars(notebook))
    assert restore(capture(notebook.run))(9) == 4


def test_a_file_that_was_edited_after_its_import_is_refused(define, tmp_path):
    run = define("def run(x): return x + 1")
    (tmp_path / "shop_code.py").write_text("def run(x): return x - 1")
    with pytest.raises(DefinitionError, match="has changed since run was imported"):
        capture(run)


@pytest.mark.parametrize(
    ("setup", "result", "message"),
    [
        ("import threading; LOCK = [threading.Lock()]", "LOCK", r"(?s)uses LOCK.*load="),
        ("import pathlib; FILE = pathlib.Path('a')", "FILE", "files="),
        ("", "__file__", "files="),
        ("", "later(x)", "'later', which is not defined"),
        ("import tondo.features as f", "f.days(1)", "timedelta"),
        ("import shop_helpers", "vars(shop_helpers)", "as a value"),
        ("LOOP = []; LOOP.append(LOOP)", "LOOP", "contains itself"),
        ("class Rule: pass", "Rule.__subclasses__()", "List them outside"),
        (
            "class Rule:\n all = []\n def __init_subclass__(cls): Rule.all.append(cls)",
            "Rule.all",
            "registers classes",
        ),
        ("K = 2", "x.eval('a * @K')", "local_dict={'K': K}"),
        ("BIG = 'x' * 3_000_000", "BIG", "limit of 2 MB"),
    ],
)
def test_code_that_cannot_be_captured_is_refused(define, setup, result, message):
    with pytest.raises(DefinitionError, match=message):
        capture(define(f"{setup}\ndef run(x): return {result}"))


def test_nan_keeps_its_identity_and_a_dispatcher_its_variants(define):
    run = define("""
        import functools, math, numpy as np
        NAN = float("nan")
        LISTS = [np.nan], {math.nan: 1}, (NAN,)
        @functools.singledispatch
        def find(x): return "other"
        @find.register
        def _(x: float): return [x in each for each in LISTS]
        def run(x): return [*map(find, (np.nan, math.nan, NAN, float("nan"), x))]
    """)
    assert restore(capture(run))("") == run("")
