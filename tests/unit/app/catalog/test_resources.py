"""Resources: written in YAML, checked field by field, kept and shown as documents."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.app.catalog.documents import (
    deserialize_resource,
    deserialize_status,
    serialize_resource,
    serialize_status,
    to_resource_document,
)
from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.resources import (
    Resource,
    Status,
    StatusCondition,
    StoredResource,
    make,
    read_yaml,
)
from tondo.app.errors import BadInput

HEAD = "apiVersion: tondo/v1\nkind: {kind}\nmetadata: {{name: x}}\nspec: {spec}\n"
texts = st.text(max_size=20)


def read(kind: str, spec: str) -> Resource:
    """One resource of that kind and spec."""
    return read_yaml(HEAD.format(kind=kind, spec=spec), "f.yaml")[0]


def test_defaults_stand_in_the_spec() -> None:
    """A spec is whole once it is read, so that a later default changes nothing by itself."""
    found = read("Deployment", "{family: a.b}")
    assert found.spec == {
        "family": "a.b",
        "version": "champion",
        "model": "",
        "checked_within": None,
        "fallback": {"model": "", "constant": None},
        "deadline": None,
        "replicas": "shared",
        "part": "",
        "rollout": None,
    }
    assert found.origin == "f.yaml"


def test_the_owner_may_stand_in_the_spec() -> None:
    """A project's owner is its resource's owner, unless the metadata name another."""
    assert read("Project", "{owner: eta}").owner == "eta"


def test_a_field_without_a_value_has_its_default() -> None:
    """``description:`` with nothing behind it is as if the line were not there."""
    text = HEAD.format(kind="Project", spec="{owner: , slo: , tier: 2}")
    (found,) = read_yaml(text.replace("x", "x, owner: , description: , labels: "), "f.yaml")
    assert found == read("Project", "{tier: 2}")
    with pytest.raises(BadInput, match="family: required field is missing"):
        read("Deployment", "{family: }")
    with pytest.raises(BadInput, match="unknown field"):
        read("Deployment", "{family: f, famly: }")


def test_documents_are_separate_resources() -> None:
    """One file may hold several; empty ones are nothing."""
    one = HEAD.format(kind="Project", spec="{}")
    assert len(read_yaml(f"---\n{one}---\n---\n{one.replace('x', 'y')}", "f.yaml")) == 2


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("[", "invalid YAML"),
        ("- 1", "a resource must be a mapping"),
        ("kind: Project", "apiVersion is None"),
        ("apiVersion: tondo/v2", "apiVersion is 'tondo/v2'"),
        (HEAD.format(kind="Projet", spec="{}"), "unknown kind 'Projet'"),
        (HEAD.format(kind="Entity", spec="{}"), "cannot be defined in YAML"),
        (HEAD.format(kind="Run", spec="{}"), "only be created by the platform"),
        (HEAD.format(kind="Project", spec="[1]"), "spec must be a mapping"),
        (HEAD.format(kind="Project", spec="{1: 2}"), "spec.1: unknown field"),
        (HEAD.format(kind="Project", spec="{}") + "status: {}", "top-level field 'status'"),
        (HEAD.format(kind="Project", spec="{}") + "3: {}\nb: 1", "top-level field '3'"),
        (HEAD.format(kind="Project", spec="{}").replace("x", "a/b"), "not a valid name"),
        (HEAD.format(kind="Project", spec="{}").replace("x", "3"), "no metadata.name"),
        (HEAD.format(kind="Project", spec="{}").replace("x", "x, ownr: y"), "metadata.ownr"),
        (HEAD.format(kind="Project", spec="{}").replace("x", "x, owner: [y]"), "must be a string"),
        (HEAD.format(kind="Project", spec="{}").replace("x", "x, labels: {a: 1}"), "labels"),
        (HEAD.format(kind="Project", spec="{}").replace("x", "x, labels: a"), "labels"),
        (HEAD.format(kind="Project", spec="{tire: 2}"), "spec.tire: unknown field"),
        (HEAD.format(kind="Project", spec="{tier: 5}"), "spec.tier"),
        (HEAD.format(kind="Project", spec="{slo: {p99: 1}}"), "spec.slo.p99"),
        (HEAD.format(kind="Project", spec="{retention: 2y}"), "invalid duration '2y'"),
        (HEAD.format(kind="Project", spec="{keep_predictions: 12m}"), "least one day, got 12min"),
        (HEAD.format(kind="Deployment", spec="{}"), "spec.family: required field is missing"),
        (HEAD.format(kind="Deployment", spec="{family: f, version: 0}"), "neither a version"),
        (HEAD.format(kind="Deployment", spec="{family: f, version: -1}"), "neither a version"),
        (HEAD.format(kind="Deployment", spec="{family: f, version: yes}"), "neither a version"),
        (HEAD.format(kind="Deployment", spec='{family: f, version: "@"}'), "neither a version"),
        (HEAD.format(kind="Deployment", spec="{family: f, version: 1.5}"), "neither a version"),
        (HEAD.format(kind="Rule", spec="{given: m, then: explode}"), "spec.then"),
    ],
)
def test_errors_name_the_file_and_field(text: str, said: str) -> None:
    """Every error names the file and the field, and has a hint."""
    with pytest.raises(BadInput) as caught:
        read_yaml(text, "f.yaml")
    assert said in caught.value.what
    assert "f.yaml" in caught.value.what
    assert caught.value.hint


MANY = """\
apiVersion: tondo/v1
kind: Project
metadata: {name: shop}
---
apiVersion: tondo/v1
kind: Deployment
metadata:
  name: fraud
  labels: {team: risk}
spec:
  family: shop.fraud
  fallback: {constant: 1}
"""


@pytest.mark.parametrize(
    ("old", "new", "place"),
    [
        ("kind: Deployment", "kind: Deploymet", "6:1"),
        ("name: fraud", "name: 7", "8:3"),
        ("name: fraud", "name: a/b", "8:3"),
        ("  name: fraud", "  nam: fraud", "7:1"),
        ("team: risk", "team: 1", "9:12"),
        ("family: shop", "famly: shop", "11:3"),
        ("  family: shop.fraud\n", "", "10:1"),
        ("constant: 1", "constant: much", "12:14"),
        ("spec:", "status: {}\nspec:", "10:1"),
        ("{constant: 1}", "{constant: 1", "13:1"),
    ],
)
def test_errors_have_the_line_and_column(old: str, new: str, place: str) -> None:
    """Of the field if it is there, else of what it should be in, in any document of a file."""
    assert old in MANY
    with pytest.raises(BadInput) as caught:
        read_yaml(MANY.replace(old, new), "f.yaml")
    assert caught.value.what.startswith(f"f.yaml:{place}: ")


def test_a_hint_knows_the_fields_of_the_part() -> None:
    """A mistyped field inside a part is compared with that part's fields."""
    with pytest.raises(BadInput) as caught:
        read("Project", "{slo: {freshnes: 1s}}")
    assert "freshness" in caught.value.hint


@pytest.mark.parametrize("text", ["deployment", "Deployments", "DEPLOYMENT"])
def test_a_kind_may_be_written_as_people_do(text: str) -> None:
    """Any case, singular or plural."""
    assert parse_kind(text) == "Deployment"
    assert parse_kind("feature-views") == "FeatureView"
    assert parse_kind("entities") == "Entity"
    assert parse_kind("model families") == "ModelFamily"


def test_metadata_changes_are_not_semantic() -> None:
    """Description, labels and owner are text; the spec is meaning."""
    old = make("Deployment", "d", {"family": "f"})
    said = make("Deployment", "d", {"family": "f"}, description="words", labels={"a": "b"})
    moved = make("Deployment", "d", {"family": "f", "version": 2})
    assert old.is_equivalent_to(said)
    assert not old.is_identical_to(said)
    assert old.fingerprint == said.fingerprint
    assert not old.is_equivalent_to(moved)
    assert old.fingerprint != moved.fingerprint


@given(
    st.builds(
        Status,
        observed_generation=st.integers(0, 9),
        phase=texts,
        conditions=st.lists(
            st.builds(
                StatusCondition,
                type=texts,
                status=st.booleans(),
                reason=texts,
                message=texts,
                operator_message=texts,
                hint=texts,
                at=st.integers(0, 2**50),
            ),
            max_size=3,
        ).map(tuple),
        detail=st.dictionaries(texts, st.integers(0, 5) | texts | st.none(), max_size=3),
    )
)
def test_status_round_trip(status: Status) -> None:
    """A status is the same after it was data."""
    assert deserialize_status(serialize_status(status)) == status


def test_resource_round_trip() -> None:
    """A resource is the same after it was data."""
    made = make("Monitor", "m", {"family": "f"}, owner="o", labels={"a": "b"}, project="p")
    assert deserialize_resource(serialize_resource(made)) == made


def test_a_document_has_stable_keys() -> None:
    """Scripts rely on these names."""
    stored = StoredResource(make("Project", "p", {}), 2, 3, 0, 1_000_000)
    document = to_resource_document(stored)
    assert list(document) == ["apiVersion", "kind", "metadata", "spec", "status"]
    assert list(document["metadata"]) == [
        *("name", "project", "owner", "description", "labels", "origin", "fingerprint"),
        *("generation", "resourceVersion", "createdAt", "updatedAt"),
    ]
    assert document["metadata"]["updatedAt"] == "1970-01-01T00:00:01Z"
    assert list(document["status"]) == ["observedGeneration", "phase", "conditions"]
