"""The search for an erased key in the files of a home."""

import json

import pytest

from tondo.app.governance.erasure.service.search import KeyPatterns, search


@pytest.mark.parametrize("ensure_ascii", [True, False])
@pytest.mark.parametrize("key", ["rené@example.com", "customer-😀-77", 'the "名前" key'])
def test_a_key_is_found_however_json_escapes_it(tmp_path, key, ensure_ascii):
    (tmp_path / "rows.json").write_text(json.dumps({"id": key}, ensure_ascii=ensure_ascii))
    assert search(tmp_path, KeyPatterns((key,)), lambda *_: None).found == ("rows.json",)
