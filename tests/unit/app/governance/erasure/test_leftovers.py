"""An erasure removes or names every copy of a key, and every attempt is in the audit log."""

from __future__ import annotations

import os
import shutil
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import Tondo
from tests.support.app.erasure_teams import apply, ingest, source, view
from tests.support.app.erasure_world import KEY, NOON, held
from tests.support.logged import bare, kept
from tondo.app.catalog.resources import make
from tondo.app.governance.erasure.policy.matching import KeyMatch, KeyMatcher
from tondo.app.installation.audit_log.record import PLATFORM_KIND, read_audit_entries, record_change
from tondo.app.installation.compose import Platform, open_platform
from tondo.features import Entity, FeatureService, FeatureView, col, count, histogram, last
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.subject import Subject
from tondo.features.offline.lake import TableSpec
from tondo.features.offline.training_set import TrainingSet, build_training_set
from tondo.features.online.materialize import materialize
from tondo.features.values.keys import key_bytes
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.tables import read_batch

CARD, SHOP = Entity("card", key="card"), Entity("shop", key="shop", type=int)
TAPS = source("taps")
TAPPING = view("tapping", CARD, TAPS)
AT = "2013-11-01T11:00:00Z"


def erase(key: str = KEY) -> tuple[str, ...]:
    """The command that erases a card."""
    return "features", "erase", "card", "--key", f"card={key}", "--yes", "-o", "json"


@pytest.fixture
def platform(tondo_home: Path) -> Platform:
    """An installation with a card entity and a view."""
    made = open_platform(None)
    apply(made, "ann", CARD, TAPS, TAPPING)
    return made


def load(tondo: Tondo, folder: Path, name: str, **columns: list[object]) -> None:
    """Ingests rows into a source."""
    size = len(columns["card"])
    pq.write_table(pa.table({**columns, "at": [AT] * size}), folder / "rows.parquet")
    ran = tondo("features", "ingest", name, folder / "rows.parquet")
    assert ran.code == 0, ran.err


def make_set(platform: Platform, of: FeatureView, **keys: list[object]) -> TrainingSet:
    """A training set with all features of a view."""
    spine = pa.table(keys)
    times = pa.array([NOON] * spine.num_rows, pa.timestamp("us", "UTC"))
    plan = resolve(Library.from_definitions([of]), f"{of.name}:*")
    spine = spine.append_column("event_time", times)
    return build_training_set(plan, platform.lake(), spine, platform.home.training_sets)


def test_the_key_is_erased_where_it_is_a_feature_value(
    platform: Platform, tondo: Tondo, tmp_path: Path
) -> None:
    """Sets, runs, logs and online cells lose it, and all shops keep their other events."""
    visits = source("visits", {"card": str, "shop": int, "at": "time"})
    features = {"who": last(col("card"), k=3), "each": histogram(col("card"))}
    features["by"] = count().by("card")
    visitors = FeatureView("visitors", entity=SHOP, source=visits, features=features)
    model = make("ModelFamily", "m", {"service": "svc"})
    apply(platform, "ann", SHOP, visits, visitors, FeatureService("svc", [visitors]), model)
    load(tondo, tmp_path, "visits", card=[KEY, "c1", "c1"], shop=[0, 0, 1])
    lake, now = platform.lake(), platform.clock.now()
    name = materialize(visitors, lake, platform.online(), NOON, now=now).version.view
    made = make_set(platform, visitors, shop=[0, 1])
    run = platform.home.training / "m-20131101-120000-abcd"
    run.mkdir(parents=True)
    pq.write_table(made.table(), run / "train.parquet")
    logged = read_batch(kept(bare("r", {"shop": 0})))
    logged = pa.concat_tables([logged] * 2).append_column("visitors__who", [[[KEY], ["c1"]]])
    lake.create(TableSpec(table_name("m"), logged.schema))
    lake.append(table_name("m"), logged)
    ran = tondo(*erase())
    assert (ran.code, ran.data["left"], ran.data["rebuiltViews"]) == (0, [], ["visitors"])
    assert held(platform.home.root, KEY) == []
    for path in (made.path, run / "train.parquet"):
        assert pq.read_table(path)["shop"].to_pylist() == [1]
    assert lake.scan(table_name("m"))["visitors__who"].to_pylist() == [["c1"]]
    cells = platform.online().read([(name, key_bytes([n]) or b"") for n in (0, 1)], now)
    assert [each.tail is not None for each in cells] == [True, True]


def test_a_count_that_equals_the_key_is_not_the_key() -> None:
    """Only the keys of a histogram are compared, and no derived numbers."""
    subject = Subject.from_key(SHOP, [7]).with_feature_columns(
        {"each": False, "n": False, "who": True}
    )
    each = pa.array([[("7", 1)], [("8", 7)], None], pa.map_(pa.string(), pa.int64()))
    rows = pa.table({"each": each, "n": [1, 7, 1], "who": [[1], None, [2, 7]]})
    assert subject.row_mask(rows).to_pylist() == [True, False, True]


def test_floats_are_erased_and_lists_are_undecided(
    platform: Platform, tondo: Tondo, tmp_path: Path
) -> None:
    """A float that stands for several keys is undecided too."""
    kinds = {"floats": float, "lists": list[str]}
    apply(platform, "ann", *(source(n, {"card": t, "at": "time"}) for n, t in kinds.items()))
    load(tondo, tmp_path, "floats", card=[7.0, 8.0, 2.0**53])
    load(tondo, tmp_path, "lists", card=[["8", "7"], ["77"]])
    ran = tondo(*erase("7"))
    assert (ran.code, ran.data["undecided"]) == (1, ["lake.lists"])
    assert tondo(*erase("7"), "--include", "lake.lists").code == 0
    assert tondo(*erase(str(2**53 + 1))).data["undecided"] == ["lake.floats"]
    assert sorted(platform.lake().scan("lake.floats")["card"].to_pylist()) == [8.0, 2.0**53]
    assert platform.lake().scan("lake.lists")["card"].to_pylist() == [["77"]]


@pytest.mark.thorough
def test_after_a_restore_all_backups_are_cleaned_and_the_former_home_is_named(
    platform: Platform, tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Paths may be relative, and the advice about the former home works."""
    monkeypatch.chdir(tmp_path)
    ingest(TAPS, tmp_path)
    for command in ("backup b1", "backup b2"):
        assert tondo(*command.split()).code == 0
    assert tondo(*erase("c1")).code == 0
    lost = tondo("restore", "b1", "-o", "json").data
    assert sum(row["what"] == "erasure" for row in lost) == 0
    home = platform.home.root
    (former,) = home.parent.glob(f"{home.name}.before-*")
    ran = tondo(*erase())
    assert (ran.code, [str(former) in left for left in ran.data["left"]]) == (1, [True])
    assert held(tmp_path / "b1", KEY) == held(tmp_path / "b2", KEY) == []
    with monkeypatch.context() as patch:
        patch.setenv("TONDO_HOME", str(former))
        assert tondo(*erase()).code == 0
    assert (tondo(*erase()).code, held(former, KEY)) == (0, [])


def test_a_backup_that_an_earlier_release_recorded_by_a_relative_path_is_named(
    platform: Platform, tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The erasure is incomplete until the hint is followed."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "old").mkdir()
    record_change(platform, PLATFORM_KIND, "backup", "back up", "old")
    ran = tondo(*erase())
    assert (ran.code, "tondo backup" in ran.data["backups"][0]["left"]) == (1, True)
    assert tondo("backup", tmp_path / "old").code == 0
    assert tondo(*erase()).code == 0


def test_every_attempt_is_in_the_audit_log_without_the_key(
    platform: Platform, tondo: Tondo
) -> None:
    """A dry run, a refusal, a misplaced key and a damaged record each have one entry."""
    apply(platform, "bob", FeatureService("risk", [TAPPING]))
    assert [tondo(*erase(), *more).code for more in (["--dry-run"], [])] == [0, 1]
    assert tondo("features", "erase", KEY, "--key", KEY).code != 0
    (folder := platform.home.training_sets / "abc").mkdir(parents=True)
    (folder / "record.json").write_text("{")
    assert f"Remove {folder}" in tondo(*erase(), "--across-projects").err
    outcomes = [each.outcome for each in read_audit_entries(platform) if each.action == "erase"]
    assert outcomes == ["dry run", "refused", "failed", "failed"]
    assert held(platform.home.root, KEY) == []


def test_a_longer_key_is_not_a_leftover(platform: Platform, tondo: Tondo, tmp_path: Path) -> None:
    """Real leftovers beside it are still found, and unclear ones are called that."""
    key = "customer-number-77"
    cards = source("cards", {"card": str, "at": "time"})
    counting = replace(TAPPING, name="counting", source=cards)
    apply(platform, "ann", cards, counting)
    load(tondo, tmp_path, "cards", card=[key, f"a{key}", *(f"{key}{n}" for n in range(10))])
    materialize(counting, platform.lake(), platform.online(), NOON, now=platform.clock.now())
    ran = tondo(*erase(key))
    assert (ran.code, ran.data["left"]) == (0, [])
    (stray := platform.home.root / "reports").mkdir()
    pq.write_table(pa.table({"x": [f"{key}0", f"about {key}"]}), stray / "a.parquet")
    (stray / "b.bin").write_text(f"{key}0")
    real, unclear = tondo(*erase(key)).data["left"]
    assert real == "reports/a.parquet: still contains the key"
    assert (unclear.startswith("reports/b.bin"), "that might be" in unclear) == (True, True)


@pytest.mark.parametrize(
    ("data", "match"),
    [
        (b'["c770"]', KeyMatch.OTHER),
        (b"s\0\0\0\4c770", KeyMatch.OTHER),
        (b"\xa4c770", KeyMatch.OTHER),
        (b"\xa3c770", KeyMatch.KEY),
        (b'["c770","c77"]', KeyMatch.KEY),
        (b"c770", KeyMatch.UNSURE),
        (b'"c771"', KeyMatch.UNSURE),
    ],
)
def test_only_a_known_and_delimited_longer_key_explains_a_match(
    data: bytes, match: KeyMatch
) -> None:
    """The key followed by a byte that happens to be a digit is still the key."""
    assert KeyMatcher([b"c77"], [b"c770"]).match(data) is match


def test_a_damaged_parquet_file_is_named(platform: Platform, tondo: Tondo, tmp_path: Path) -> None:
    """That holds for files of the lake and of training sets."""
    ingest(TAPS, tmp_path)
    made = make_set(platform, TAPPING, card=[KEY])
    for path in (next(platform.home.lake.rglob("*.parquet")), made.path):
        shutil.copy(path, tmp_path / "whole")
        path.chmod(0o644)
        os.truncate(path, 50)
        ran = tondo(*erase())
        assert (ran.code, f"{path} is damaged" in ran.err) == (1, True), ran.err
        shutil.copy(tmp_path / "whole", path)


SENT_FILES = {
    "plain.csv": ("card,at\nc1,x\nc7,y\n", True),
    "header.csv": ("Card;Amount\nc7;1,5\nc1;2,5\n", True),
    "rows.ndjson": ('{"card": "c7"}\n', True),
    "torn.json": ('[{"card": "c7"}, {"card', True),
    "card=c7/part.csv": ("amount\n1\n", True),
    "longer.csv": ("card,at\nc77,x\n", False),
    "other_column.csv": ("card,seat\nc1,c7\n", False),
    "torn_without.json": ('[{"card": "c77"}, {"card', False),
    "requirements.txt": ("numpy>=2\n", False),
    "model.py": ("SEAT = 'c7'\n", False),
}


def test_data_files_that_were_sent_for_training_are_named(platform, tondo):
    """The key is too short for the search of the home. Another project's files are not read."""
    apply(platform, "ann", FeatureService("svc", [TAPPING]))
    apply(platform, "ann", make("ModelFamily", "m", {"service": "svc"}))
    apply(platform, "bob", make("ModelFamily", "theirs", {"service": "none"}))
    for family in ("m", "theirs"):
        for name, (content, _) in SENT_FILES.items():
            path = platform.home.training / f"{family}-20131101-120000-abcd" / "project" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(content)
    project = platform.home.training / "m-20131101-120000-abcd" / "project"
    with_key = [project / name for name, (_, has_key) in SENT_FILES.items() if has_key]

    ran = tondo(*erase("c7"))
    named = [line.partition(" was uploaded")[0] for line in ran.data["left"]]
    assert ran.code == 1
    assert named == [str(path).replace("=c7", "=<key>") for path in sorted(with_key)]

    for path in with_key:
        path.unlink()
    assert tondo(*erase("c7")).code == 0
