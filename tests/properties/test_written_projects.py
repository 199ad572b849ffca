"""Written code builds the objects that it was written from."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features.engines import OPTIONS, every_aggregation, view
from tests.support.features.expression_trees import EXPRESSIONS
from tests.support.features.functions import EXAMPLE_COLUMNS
from tondo.app.projects.apply.service.writing import project_files
from tondo.features.definitions.serial import to_data
from tondo.features.language.expressions import Call, to_expr
from tondo.features.language.functions.registry import FUNCTIONS
from tondo.training.writing.modules import Module
from tondo.training.writing.values import SyntaxWriter

NAMES = {name: getattr(f, name) for name in f.__all__} | {n: f.col(n) for n in EXAMPLE_COLUMNS}


def rebuild(expr):
    module, variables = Module("A test."), {}
    module.assign("value", SyntaxWriter(module).write(expr))
    exec(text := module.content().decode(), variables)
    assert repr(to_data(to_expr(variables["value"]))) == repr(to_data(to_expr(expr)))
    return text


@pytest.mark.thorough
@given(EXPRESSIONS)
def test_expressions_are_rebuilt_with_the_public_api(expr):
    text = rebuild(expr)
    assert "from tondo" not in text
    assert max(map(len, text.split("\n"))) <= 100


@given(st.lists(st.text() | st.sampled_from([*"'\"\\\n (,", '"""', "word " * 12])).map("".join))
def test_any_text_is_quoted(text):
    rebuild(f.col("s") + text)


def test_every_function_and_aggregation_has_a_public_spelling():
    examples = [eval(code, NAMES) for each in FUNCTIONS.values() for code in each.examples]
    texts = map(rebuild, [*examples, *every_aggregation()])
    assert [text for text in texts if "from tondo" in text] == []


@pytest.mark.parametrize(
    "code",
    [
        '(1 - f.col("x")) * 2 + f.col("n") ** 2',
        '(-2) ** f.col("x")',
        '(f.col("x") > 1) & ~(f.lit(2) < f.col("n"))',
        'f.col("t").in_zone("Asia/Tokyo").truncate(f.minutes(15)).hour()',
        'f.col("s").lookup({"a": 1}, default=0).clip(high=20_000)',
        'f.last(f.col("x"), k=3, distinct=True).by("s")[1:]',
        'f.sum(f.col("x")).over(f.days(7), ending=f.days(1)) / f.count().including_request()',
        'f.mean(f.previous(f.col("x"), by="s", within=f.hours(1)))',
        'f.cov(f.col("x"), f.col("n"), ddof=0) + f.skew(f.col("x"), bias=False)',
        'f.quantile(f.col("x"), 0.9) == 0',
    ],
)
def test_code_reads_as_it_was_typed(code):
    assert rebuild(eval(code)).endswith(f"value = {code}\n")


def test_unusual_nodes_are_rebuilt():
    rebuild(Call("contains", (to_expr(f.last(f.col("s"))), f.lit("a"))))
    rebuild(to_expr(f.count() > 1) == to_expr(f.count() == 0))
    rebuild(f.col("x") * (100 / f.hours(1)) + f.days(1) / 7 + f.days(1) / 1000)
    rebuild(sum([f.col("x")] * 99))


@pytest.mark.thorough
@given(OPTIONS)
def test_views_keep_their_fingerprints(options):
    original, variables = view(**options), {}
    exec(project_files("", [original])["definitions.py"], variables)
    assert to_data(variables[original.name]) == to_data(original)
    assert variables[original.name].fingerprint == original.fingerprint
