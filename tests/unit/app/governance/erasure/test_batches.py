"""Erasing many keys at once: reading the file, matching rows and searching bytes."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path
from random import Random

import pyarrow as pa
import pytest

from tests.support.app.erasure_world import CARD, PAIR
from tests.support.logged import bare
from tondo.app.errors import BadInput
from tondo.app.governance.erasure.service import key_file
from tondo.app.governance.erasure.service.key_file import read_key_file
from tondo.features.definitions.subject import Subject
from tondo.features.erasures.pattern_search import PatternSet
from tondo.features.online.blocks import ServedBlock
from tondo.features.values.keys import decode_key, key_bytes
from tondo.serving.prediction_logs.buffer import BufferedLog, table_name
from tondo.serving.prediction_logs.spool import SpoolSink
from tondo.serving.prediction_logs.tables import read_batch


@pytest.mark.parametrize(("count", "size"), [(3, 500), (60, 200), (60, 300), (60, 140_000)])
def test_all_occurrences_of_all_patterns_are_found(count: int, size: int) -> None:
    random = Random(size)
    data = bytes(random.choices(b"ab\0\xff", k=size))
    starts = [0, size - 9, 65_530 % size, *random.choices(range(size), k=count)]
    patterns = {data[i : i + random.choice([4, 5, 9, 11, 40, 300])] for i in starts}
    expected = [
        (match.start(), pattern)
        for pattern in patterns
        for match in re.finditer(b"(?=%b)" % re.escape(pattern), data)
    ]
    assert sorted(PatternSet(patterns).find(data)) == sorted(expected)
    values = [None, b"", *(data[i : i + 13] for i in range(0, min(size, 3_000), 13)), None]
    for rows in (slice(None), slice(0), slice(2), slice(5, -2)):
        mask = PatternSet(patterns).row_mask(pa.array(values)[rows]).to_pylist()
        assert mask == [any(p in (value or b"") for p in patterns) for value in values[rows]]


@pytest.mark.parametrize("convert", [int, str, float, lambda shop: [99, shop]])
def test_parts_of_different_keys_do_not_match_together(convert) -> None:
    pairs = [(f"c{card}", shop) for card in range(12) for shop in range(12)]
    keys = Random(1).sample(pairs, 30)
    rows = [{"card": card, "shop": convert(shop)} for card, shop in pairs] + [{"card": "c1"}]
    subject, expected = Subject.from_keys(PAIR, keys), [pair in keys for pair in pairs] + [False]
    assert [subject.is_in(row) for row in rows] == expected
    for size in (0, 5, len(rows)):
        assert subject.row_mask(pa.Table.from_pylist(rows)[:size]).to_pylist() == expected[:size]


def test_keys_are_read_exactly_as_written(tmp_path: Path) -> None:
    path, cards = tmp_path / "keys.csv", ["007", "7", "1e3", "a b", "#1", "NA", "007", "Total"]
    path.write_text("\n".join(["card", *cards]))
    assert read_key_file(CARD, path).keys == {(card,) for card in cards}
    path.write_text("note,shop,card\nx,1,01\n,-2,b\n")
    assert read_key_file(PAIR, path).keys == {("01", 1), ("b", -2)}


@pytest.mark.parametrize(
    ("suffix", "text", "message"),
    [
        ("csv", "a,1\nb,2\n", "has no column card"),
        ("csv", "card\na\n", "has no column shop"),
        ("csv", "card,shop\n", "has no keys"),
        ("csv", "card,shop\na,1\n,2\n", "row 2: the key is empty"),
        ("csv", "card,shop\na,\n", "row 1: the key is empty"),
        ("csv", "card,shop\na,007\n", "007"),
        ("csv", "card,shop\na,1.2E+11\n", "1.2E"),
        ("csv", 'card,shop\n"a ",1\n', "whitespace"),
        ("csv", "card,shop\na,1\n\ufeffb,1\n", "invisible"),
        ("csv", "shop,card\n1,a\u200b\n", "invisible"),
        ("csv", "shop,card\n1,a\x1a", "invisible"),
        ("csv", 'card,shop\n="007",1\n', "formula"),
        ("csv", "card,shop\na,1\ncard,2\n", "header is repeated"),
        ("csv", "z,9\ncard,shop\na,1\n", "lines above its header"),
        ("csv", "card,shop,note\na,1,x\n,,y\n", "row 2"),
        ("csv", "card,shop\na,1\na,2\na,3\n", "more than 2 keys"),
        ("jsonl", '{"card": 7, "shop": 1}\n', "is not str"),
    ],
)
def test_doubtful_files_are_rejected(tmp_path, monkeypatch, suffix, text, message) -> None:
    monkeypatch.setattr(key_file, "MAX_KEYS", 2)
    (path := tmp_path / f"keys.{suffix}").write_text(text)
    with pytest.raises(BadInput, match=message):
        read_key_file(PAIR, path)


def test_keys_can_be_decoded() -> None:
    parts = ["", "größe" * 99, -(2**63), True, 7, False, "s"]
    assert repr(decode_key(key_bytes(parts))) == repr(parts)


def test_only_the_rows_of_pending_keys_are_not_logged(tmp_path: Path) -> None:
    log, entry = BufferedLog(SpoolSink(tmp_path)), bare("r", {"card": "b"})
    log.excluded = {table_name("m"): [Subject.from_key(CARD, ["b"])]}
    scored = replace(
        entry.scored,
        predictions=[0.1, 0.2, 0.3],
        served=ServedBlock.concatenate([entry.scored.served] * 3),
    )
    log.record(entry)
    log.record(replace(entry, rows=[{"card": card} for card in "abc"], scored=scored))
    assert log.flush().written == 2
    (rows,) = (read_batch(path.read_bytes()).to_pydict() for path in tmp_path.glob("*/*"))
    assert (rows["row"], rows["prediction"]) == ([0, 2], [0.1, 0.3])
