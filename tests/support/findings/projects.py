"""A mistake and a near miss for each code about definitions, functions and resources."""

import decimal
import pickle
from unittest.mock import ANY, patch

import yaml

import tondo.features as f
from tests.support.findings.cases import case, day, resource, row
from tests.support.findings.texts import finding_texts
from tondo.app.projects.apply.service import function_trials
from tondo.features.findings import Finding
from tondo.features.findings.results import read_findings, with_findings


def plan_function(lab, result, returns="int", usage="g(col('x'))", argument="int", setup=""):
    """Plans a function as if it were applied, so that a refusal is only a finding."""
    imports = "import datetime as dt, decimal, os, random\nstate = []"
    function = f"@function\ndef g(x: {argument}) -> {returns}: return {result}"
    view = f"r = RequestView('r', request=dict(x=int), features=dict(y={usage}))"
    with patch.object(function_trials, "functions_in", lambda _: [ANY]):
        lab.plan(more="\n".join([imports, setup, function, view]))


@case
def ambiguous_field(lab):
    lab.plan(
        lab("last(col('k')).including_request()", "last(col('x')).including_request()"),
        view="key=dict(k='s')",
    )


@case
def bare_duration(lab):
    lab.plan(yaml=resource("Deployment", "d", f"family: m, deadline: {lab(50_000, '50ms')}"))


@case
def count_of_condition(lab):
    lab.plan(lab("count(col('x') > 1)", "count().where(col('x') > 1)"))


@case
def dead_condition(lab):
    lab.plan(f"count().where((col('x') > 2) & (col('x') < {lab(1, 3)}))")


@case
def event_order(lab):
    lab.plan("last(previous(col('x')))", source=f"stream='e', partitions={lab(2, 1)}")


@case
def lasting_error(lab):
    lab.file(
        "p/lab_code.py", "import tondo.features as f\n@f.function\ndef g(x: float) -> int: return 1"
    )
    feature = "last(g(col('x')))" + lab("", ".over(days(9))")
    lab.plan(
        more="from lab_code import g\nw = FeatureView('w', entity=user, source=events, "
        f"features=dict(y={feature}))"
    )


@case
def literal_pattern(lab):
    lab.plan(f"count().where(col('s').contains({lab('^a.*b', 'a.b')!r}))")


@case
def map_keys(lab):
    lab.plan(f"count().by(col('t').hour()){lab('.values().get(0)', '.get(0)')}")


@case
def missing_entity_key(lab):
    lab.plan(view=f"entity=Entity({lab('k', 'everyone')!r})")


@case
def mixed_time_zones(lab):
    zone = ".in_zone('Asia/Tokyo')"
    lab.plan(f"count().where(col('t'){zone}.hour() == col('known'){lab('', zone)}.hour())")


@case
def python_constant(lab):
    lab.plan(f"count().where((col('x') > 1) & (col('s'){lab(' is None', '.is_null()')}))")


@case
def request_counted_twice(lab):
    lab.plan("count().including_request()", source="stream='e'" + lab("", ", event_id='s'"))


@case
def topic_event_id(lab):
    ids = ["kafka.offset", *lab([], ["kafka.partition"])]
    schema = f"schema | dict.fromkeys({ids}, int)"
    lab.plan(source=f"stream='kafka://127.0.0.1:1/t', event_id={ids}, schema={schema}")


@case
def unit_mismatch(lab):
    lab.plan(f"count().where((col('known') - col('t')) / days(1) < {lab('days(7)', 7)})")


@case
def window_ending(lab):
    feature = f.count().over(f.days(30), ending=f.hours(lab(36, 48)))
    source = f.Source("e", table="lake.e", event_time="t", schema={"k": str, "t": "time"})
    view = f.FeatureView(
        "v", entity=f.Entity("k", key="k"), source=source, features={"y": feature}, hop=f.days(1)
    )
    view.test([{"k": "a", "t": day(1)}], at=day(9))


@case
def defined_twice(lab):
    lab.plan(view=f"features={{'a': count(), {lab('a', 'b')!r}: sum(col('x'))}}")


@case
def deployment_risk(lab):
    lab.plan(
        yaml=resource("Deployment", "d", f"family: m, gpus: 1, replicas: {lab('auto', 'own')}")
    )


@case
def deprecated(lab):
    lab.plan(view=f"{lab('deprecated', 'description')}='use w'")


@case
def duplicate_deployment(lab):
    lab.plan(
        yaml=resource("Deployment", "a", "family: m")
        + resource("Deployment", "b", f"family: m, model: {lab('m', 'n')}")
    )


@case
def ignored_option(lab):
    lab.plan(lab("count().over(days(7))", "last(col('x'))"), view="ttl=days(1)")


@case
def not_applied(lab):
    lab.plan(more=lab("", "other = ") + "FeatureService('other', [v])")


@case
def over_quota(lab):
    lab.apply(
        yaml=resource("Deployment", "a", "family: m") + resource("Deployment", "b", "family: n")
    )
    lab.store.plan(
        lab.file("quota.yaml", resource("Quota", "q", f"given: p, deployments: {lab(1, 2)}"))
    )


@case
def retroactive_change(lab):
    lab.apply(
        source="keep=days(9000)",
        more="e = Source('e', table='lake.events', event_time='t', schema=schema, "
        f"keep=days({lab(9999, 9000)}))",
        feature="count().over(days(1))",
    ).load(row())
    lab.store.delete("Source", "e")


@case
def shared_table(lab):
    lab.apply(
        more=f"e = Source('e', table='lake.{lab('events', 'e')}', event_time='t', schema=schema)"
    ).load(row())


@case
def stale_project(lab):
    lab.apply("count()").apply("sum(col('x'))").plan(lab("count()", "mean(col('x'))"))


@case
def suspicious_value(lab):
    lab.plan(yaml=resource("Deployment", "d", f"family: m, deadline: {lab('5m', '5ms')}"))


@case
def unapplied_features(lab):
    lab.apply().load(row())
    source = f.Source("events", table="lake.events", event_time=lab("known", "t"))
    view = f.FeatureView(
        "w", entity=f.Entity("user", key="k"), source=source, features={"y": f.count()}
    )
    lab.store.join([{"k": "a", "t": day(9)}], [view], time="t")


@case
def unknown_name(lab):
    lab.plan(spec=f"shared: [{lab('evnets', 'events')}]")


@case
def uncategorized(lab):
    result = with_findings({}, [Finding("old-data", "old")])
    return read_findings(lab({"remarks": finding_texts(result)}, result))


@case
def function_batch(lab):
    batch = (
        "@function(batch=True, returns=int)\ndef h(x: np.ndarray): return np.full(len(x), "
        f"{lab('len(x)', 1)})"
    )
    plan_function(lab, "x", usage="h(col('x'))", setup=f"import numpy as np\n{batch}")


@case
def function_clock(lab):
    plan_function(lab, lab("dt.date.today().year", "dt.date(2025, 1, 1).year"))


@case
def function_environment(lab):
    plan_function(
        lab, lab("int(os.getenv('RATE', 1))", "RATE"), setup="RATE = int(os.getenv('RATE', 1))"
    )


@case
def function_fails(lab):
    plan_function(lab, lab("x // 0", "x // 1"))


@case
def function_key_order(lab):
    plan_function(
        lab, lab("dict(b=1, a=2)", "dict(a=2, b=1)"), "dict[str, int]", "g(col('x')).keys()"
    )


@case
def function_lost_state(lab):
    with decimal.localcontext():
        plan_function(
            lab,
            f"str(decimal.Decimal(1) / {lab(3, 4)})",
            "str",
            setup="decimal.getcontext().prec = 3",
        )


@case
def function_memory_leak(lab):
    plan_function(lab, f"{lab('state', '[]')}.append(b'x' * (20_000 + x % 2)) or x")


@case
def function_not_deterministic(lab):
    plan_function(lab, f"{lab('random', 'random.Random(x)')}.getrandbits(60)")


@case
def function_time_zone(lab):
    plan_function(lab, f"dt.datetime.fromtimestamp(0, {lab(None, 'dt.UTC')}).hour")


@case
def function_unpinned(lab):
    lab.file("p/m.pkl", "").write_bytes(pickle.dumps(lab(yaml.safe_dump, abs)))
    setup = (
        "import pickle\ndef load(): return pickle.load(open('m.pkl', "
        "'rb'))\n@function(files=['m.pkl'], load=load)\ndef h(m, x: int) -> str: return str(m(x))"
    )
    plan_function(lab, "x", usage="h(col('x'))", setup=setup)


@case
def function_unusable(lab):
    plan_function(lab, "0.5", lab("int", "float"))
