"""A mistake and a near miss for each code about files, tables, feature values and labels."""

from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pyarrow.parquet as pq

import tondo.features as f
from tests.support.findings.cases import case, day, resource, row
from tondo.features.preparing import read_files

LINE = f"a,{day(1)},{day(1)},1.5,a,false"
DAYS = [row(n) for n in range(1, 21)]
SOURCE = f.Source(
    "events", table="lake.events", event_time="t", schema={"k": str, "t": "time", "x": float}
)


def derived(query="SELECT k, t, x FROM events"):
    return (
        f"d = Source('d', table='lake.d', event_time='t', derived=Select({query!r}, "
        "inputs=[events]))"
    )


def join_derived(lab):
    source = f.Source("d", table="lake.d", event_time="t")
    view = f.FeatureView(
        "w", entity=f.Entity("user", key="k"), source=source, features={"y": f.count()}
    )
    lab.store.join([{"k": "a", "t": day(9)}], [view], time="t")


def join_label(lab, *days, outcome=None, k="a"):
    label = f.Label(
        SOURCE, f.count() if outcome is None else outcome, within=f.days(2), on="k", closed="right"
    )
    lab.apply().load(*DAYS).join(*days, k=k, label=label)


@case
def already_loaded(lab):
    lab.apply().load_text(LINE)
    lab.load_text(LINE, **lab({"times": "Asia/Tokyo"}, {}))


@case
def appended_facts(lab):
    lab.apply(more="facts = Source('facts', table='lake.facts')")
    lab.store.ingest("facts", [{"a": 1}])
    lab.store.ingest("facts", [{"a": 2}], replace=lab(None, "all"))


@case
def before_images(lab):
    lab.apply("sum(col('x'))", source="before_image='flag', available_at='known'")
    lab.load(row(), row(flag=True, known=day(2), x=lab(2.5, 1.5)))


@case
def boundary_gap(lab):
    path, end = lab.folder / "events.parquet", datetime.now(UTC) - timedelta(lab(9, 1))
    pq.write_table(pa.table({"k": ["a"] * 3, "t": [end - timedelta(n) for n in range(3)]}), path)
    lab.apply(source=f"at=Parquet('{path}'), stream='s', schema=dict(k=str, t='time')")
    lab.store.materialize("v")


@case
def conflicting_rows(lab):
    lab.apply(source="event_id='s'").load(row()).load(row(x=lab(2.5, 1.5)), row(s="b"))


@case
def converted_values(lab):
    lab.apply().load_text(f"a,2024-10-27 0{lab(2, 4)}:30,{day(1)},1,a,false", times="Europe/Berlin")


@case
def damaged_cells(lab):
    lab.apply().load_text(LINE, LINE.replace(",a,", lab(',"a"b,', ',"ab",')))


@case
def derived_behind(lab):
    lab.apply(more=derived()).load(*DAYS).store.derive("d", skip_check=True)
    join_derived(lab.load(*lab([row(22)], DAYS)))


@case
def derived_leak_risk(lab):
    lab.apply(more=derived()).load(*DAYS).store.derive("d", skip_check=lab(True, False))
    join_derived(lab)


@case
def derived_unstable(lab):
    lab.apply(
        more=derived(
            f"SELECT k, t, string_agg(s{lab('', ' ORDER BY s')}) AS z FROM events GROUP BY ALL"
        )
    )
    lab.load(*(each | {"s": s} for each in DAYS for s in "abcd")).store.derive("d")


@case
def derive_next(lab):
    lab.apply(more=lab(derived(), "")).load(row())


@case
def derive_scheduled(lab):
    schedule = resource("Schedule", "d", "source: d, new_data: true")
    lab.apply(source="stream='s'", more=derived(), yaml=lab(schedule, "")).load(*DAYS)
    lab.store.derive("d", skip_check=True)
    join_derived(lab.load(row(2, x=2.5)))


@case
def duplicate_rows(lab):
    lab.apply().load(row(1), row(2)).load(row(lab(2, 4), x=2.5))


@case
def expired_rows(lab):
    lab.apply("count().over(days(9))", source=f"keep=days({lab(30, 30_000)})").load(*DAYS)
    lab.store.maintain()
    lab.join()


@case
def failed_expectations(lab):
    lab.apply(source="expect=Expect(rows=dict(positive=col('x') > 0), keep=True)").load(
        row(x=lab(0.0, 0.1))
    )


@case
def files_differ(lab):
    for name, factor in (("a", 1), ("b", lab(1000, 1.01))):
        lab.file(
            f"rows/{name}.csv",
            "\n".join(["price", *(str((n % 50 + 10.5) * factor) for n in range(100, 400))]),
        )
    return read_files(lab.folder, "rows", {"price": float})[1]


@case
def key_spelling(lab):
    lab.apply().load(row(k=lab("7.0", "7")))


@case
def late_rows(lab):
    lab.apply(source="available_at='known', lateness=days(2)").load(row(known=day(lab(4, 2))))


@case
def missing_history(lab):
    lab.apply("sum(col('x'))").load(row(x=None), row(2, x=lab(None, 1.0))).join()


@case
def non_data_rows(lab):
    lab.apply().load_text(LINE, lab("k,t,known,x,s,flag", "k" + LINE), "b" + LINE)


@case
def rejected_rows(lab):
    lab.apply().load(row(), row(t=lab("2200-01-01T00:00:00Z", day(2))))


@case
def replaced_data(lab):
    lab.apply().load(row(1), row(2)).load(row(1, x=2.5), row(lab(3, 2)), replace="all")


@case
def rows_without_key(lab):
    lab.apply().load(row(), row(2, **{lab("k", "s"): None}))


@case
def skipped_columns(lab):
    lab.apply().load(row(**{lab("extra", "s"): "b"}))


@case
def skipped_files(lab):
    lab.file("rows/a.csv", f"k,t,known,x,s,flag\n{LINE}")
    lab.file(lab("rows/_b.csv", "rows/b_.csv"), f"k,t,known,x,s,flag\nb{LINE}")
    lab.apply().store.ingest("events", lab.folder / "rows")


@case
def stale_last_value(lab):
    lab.apply("last(col('x'))", source="event_time=None, optional=['x']").load(row())
    lab.load({name: value for name, value in row(2).items() if name != lab("x", "")})


@case
def unchecked(lab):
    lab.apply(more=derived()).load(*DAYS[: lab(1, 20)]).store.derive("d")


@case
def empty_features(lab):
    lab.apply().load(row()).join(k=lab("b", "a"))


@case
def hindsight(lab):
    lab.apply("last(col('x'))", source=lab("event_time=None", "")).load(row())
    lab.store.write_join(
        None, "svc", lab.folder / "out.parquet", since=day(2), until=day(4), every="1d"
    )


@case
def immature_labels(lab):
    lab.apply().load(*DAYS).join(lab(19, 9), label="events:x", label_on="k", within="50h")


@case
def label_boundary(lab):
    lab.apply().load(*DAYS).join(label="events:x", label_on="k", within=lab("2d", "50h"))


@case
def label_coverage(lab):
    join_label(lab, *[9] * 200, k=lab("b", "a"))


@case
def missing_labels(lab):
    join_label(lab, 9, outcome=f.mean(f.col("x")), k=lab("b", "a"))


@case
def row_selection(lab):
    join_label(lab, 9, lab(19, 10))


@case
def missing_key(lab):
    lab.apply().load(row()).store.get("svc", lab({}, {"k": "a"}))


@case
def nan_values(lab):
    lab.apply(f"sum((col('x') - {lab(1.5, 1)}) * float('inf'))").load(row()).join()


@case
def not_online(lab):
    lab.apply(
        more="w = FeatureView('w', entity=user, source=events, features=dict(z=count()))"
    ).load(row()).store.materialize(lab("w", "v"))
    lab.store.get("svc", {"k": "a"})


@case
def old_data(lab):
    lab.apply("count().over(days(9))").load(
        row(t=lab(day(1), datetime.now(UTC)))
    ).store.materialize("v")


@case
def rounded_quantile(lab):
    lab.apply("median(col('x'))").load(*(row(x=lab(1e6, 0.0) + n) for n in range(300))).join()


@case
def split_rows(lab):
    splits = {"train": (day(1), day(lab(12, 10))), "test": (day(10), day(22))}
    lab.apply().load(row()).store.create_training_set(
        [{"k": "a", "t": day(n)} for n in (5, 11)], "svc", time="t", splits=splits
    )


@case
def unmatched_constant(lab):
    lab.apply(f"count().where(col('s') == {lab('Paid', 'paid')!r})").load(row(s="paid")).join()


@case
def value_errors(lab):
    lab.apply("sum(col('s').cast(int))").load(row(s=lab("one", "1"))).join()
