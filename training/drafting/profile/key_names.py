"""Recognizes keys by the names of their columns and tables."""

from __future__ import annotations

import re
from functools import lru_cache

_ID_SUFFIXES = ("uuid", "guid", "id", "key", "fk", "pk")
_NUMBER_SUFFIXES = ("number", "code", "num", "no", "nr", "nbr", "ref")
"""Key suffixes that also occur in quantities, such as ``floor_number``."""
_NON_ID_PATTERN = re.compile(
    r"(paid|valid|humid|liquid|fluid|solid|covid|acid|hybrid|lipid|rapid|oid|turbid|pyramid|squid"
    r"|morbid|[dtmn][ou][nrc]key|whiskey|^(grid|bid|mid|kid|aid|raid|lid|said|laid))$"
)
_CODE_NAMES = frozenset(
    {"sku", "zip", "zipcode", "postcode", "ean", "isbn", "upc", "mrn", "ssn", "phone"}
)
_PERSON_NOUNS = frozenset(
    {
        "account", "applicant", "athlete", "author", "borrower", "buyer", "client", "customer",
        "driver", "employee", "guest", "household", "individual", "member", "participant",
        "patient", "person", "player", "respondent", "speaker", "student", "subject", "user",
    }
)  # fmt: skip
_OBJECT_NOUNS = frozenset(
    {
        "article", "branch", "company", "device", "item", "machine", "merchant", "product",
        "school", "seller", "sensor", "shop", "site", "station", "store", "supplier", "team",
        "vehicle", "vendor", "warehouse",
    }
)  # fmt: skip
_TABLE_AFFIXES = frozenset(
    {"data", "dataset", "dim", "export", "fact", "fct", "raw", "stg", "table", "tb", "tbl"}
)
_ROW_NUMBER_NAMES = frozenset(
    {
        "counter", "idx", "index", "line", "row", "rowindex", "rowname", "seq", "sequence", "sno",
        "unnamed0",
    }
)  # fmt: skip
_IRREGULAR_PLURALS = {"people": "person", "children": "child", "men": "man", "women": "woman"}


def stem_noun(word: str) -> str:
    """Stems an English noun so that its singular and plural forms compare equal."""
    word = _IRREGULAR_PLURALS.get(word, word)
    word = re.sub(r"(?<=.)(ies|ie)$", "y", word)
    return re.sub(r"(?<=..)(s|x|ch|sh)es?$|(?<=..[^su])s$", r"\1", word)


def singular_table_name(table: str) -> str:
    """Returns the singular form of a table name, such as ``company`` for ``companies``."""
    name = re.sub(r"(?<=..)ies$", "y", _IRREGULAR_PLURALS.get(table, table))
    return re.sub(r"(?<=..)(ss|x|ch|sh)es$|(?<=..[^su])s$", r"\1", name)


@lru_cache(maxsize=4096)
def _split_key_name(name: str) -> tuple[tuple[str, ...], str]:
    """Splits a name into its words and its key marker, such as ``id``."""
    words = name.split("_")
    if len(words) > 1 and words[-1].isdecimal():  # player_id_2
        leading_words, marker = _split_key_name("_".join(words[:-1]))
        return (*leading_words, words[-1]), marker
    if (
        len(words) > 1 and len(words[0]) == 1 and all(_split_key_name("_".join(words[1:])))
    ):  # o_custkey
        return _split_key_name("_".join(words[1:]))
    if words[-1] in (*_ID_SUFFIXES, *_NUMBER_SUFFIXES):
        return tuple(words[:-1]), words[-1]
    if len(words) > 2 and words[0] in ("sk", "fk", "pk") and words[1] == "id":  # sk_id_loan
        return tuple(words[2:]), "id"
    if words[0] in ("id", "fk", "pk"):
        return tuple(words[1:]), words[0]
    # Column names are lower case, so CustomerID arrives as customerid.
    suffix_match = re.fullmatch(r"(.+?)(uuid|guid|id|key|code|number|num)", words[-1])
    if suffix_match and not _NON_ID_PATTERN.search(words[-1]):
        return (*words[:-1], suffix_match[1]), suffix_match[2]
    return tuple(words), ""


def strip_key_marker(name: str) -> str:
    """Strips the key marker from a column name: ``customer_id`` becomes ``customer``."""
    return "_".join(_split_key_name(name)[0])


def key_stem(name: str) -> str:
    """Normalizes a name so that ``customer``, ``customer_id`` and ``customers`` are equal."""
    return stem_noun("".join(_split_key_name(name)[0]))


def table_stems(name: str) -> frozenset[str]:
    """Returns the entity stems in a table name, like ``customer`` in ``shop_customers``."""
    words = [w for w in name.split("_") if w not in _TABLE_AFFIXES and not w.isdecimal()]
    stems = {stem_noun("".join(words[start:])) for start in range(len(words))}
    return frozenset(stems | {re.sub(r"^(dim|fact|tbl)(?=....)", "", each) for each in stems})


def is_primary_key_name(name: str, table: str) -> bool:
    """Checks whether a key identifies its own table's rows, like customer_id in customers."""
    return key_stem(name) in {"", *table_stems(table)}


def has_role_prefix(name: str, target: str) -> bool:
    """Checks whether a name is ``target`` with a role prefix, like ``home_team_id``."""
    words = [stem_noun(word.rstrip("0123456789")) for word in _split_key_name(name)[0]]
    is_concatenated = (
        bool(_split_key_name(name)[1]) and len(target) > 3 and key_stem(name).endswith(target)
    )
    return target in words or is_concatenated


def is_id_name(name: str) -> bool:
    """Checks whether a name clearly denotes an identifier or a code."""
    name = name.removesuffix("_prefix")  # part of a code is a code
    return _split_key_name(name)[1] in (*_ID_SUFFIXES, "code") or name.split("_")[-1] in _CODE_NAMES


def may_be_id_name(name: str) -> bool:
    """Checks whether a name may denote an identifier, such as ``order_no`` or ``patient``."""
    return is_id_name(name) or bool(_split_key_name(name)[1]) or is_entity_name(name)


def may_be_count_name(name: str) -> bool:
    """Checks whether an id-like name may be a quantity, such as ``floor_number``."""
    return _split_key_name(name)[1] in ("num", "number") and not is_entity_name(name)


def is_row_number_name(name: str) -> bool:
    """Checks whether a name denotes a row counter, such as ``row_id``."""
    return key_stem(name) in _ROW_NUMBER_NAMES


def is_entity_name(name: str) -> bool:
    """Checks whether a name denotes a common entity type, such as ``store``."""
    return strip_key_marker(name) in _PERSON_NOUNS | _OBJECT_NOUNS


def is_person_name(name: str) -> bool:
    """Checks whether a name denotes a person, such as ``patient`` or ``user_id``."""
    return strip_key_marker(name) in _PERSON_NOUNS
