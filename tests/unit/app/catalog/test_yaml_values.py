"""YAML values mean what people wrote, in every kind of file and on the command line."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

from tondo.app.catalog.resources import read_yaml
from tondo.app.errors import BadInput, TondoError
from tondo.app.installation.current_project import detect_project
from tondo.app.installation.settings import CONFIG_DIR, parse_saved_settings, reload_settings
from tondo.app.projects.apply.service.training_settings import parse_training_settings
from tondo.app.serving.llm.service.config_file import load_config
from tondo.app.serving.llm.service.evaluation import GraderConfig, read_cases
from tondo.app.serving.llm.service.prompt_files import read_prompt, read_schema
from tondo.features.values.yaml_text import parse_unquoted, read_yaml_text
from tondo.genai_gateway.prompts.template import read_template
from tondo.serving.models.chain import Chain
from tondo.training.tuning.space import read_space

SURPRISES = ["NO", "on", "Off", "yes", "010", "08", "1.10", "1e3", "12:30", "2025-03-01", "0x1F"]
GATEWAY = """
providers: {echo: {schema: echo, private: yes}}
models:
  chat: {targets: [{provider: echo, model: 1.10}], retries: {backoff_s: 0, longest_wait_s: 0}}
"""


def spec_of(kind: str, spec: str) -> Any:
    """The checked spec of a resource written in YAML."""
    text = f"apiVersion: tondo/v1\nkind: {kind}\nmetadata: {{name: x}}\nspec: {spec}\n"
    return read_yaml(text, "x.yaml")[0].spec


def written(folder: Path, text: str, name: str = "file.yaml") -> Path:
    """A new file with this text."""
    (folder / name).write_text(text)
    return folder / name


def chain(condition: str) -> Any:
    """The spec of a chain whose second part has a condition."""
    parts = f"[{{name: a, model: a}}, {{name: b, model: b, when: {condition}}}]"
    return spec_of("Chain", f"{{parts: {parts}}}")


@pytest.mark.parametrize("text", [*SURPRISES, "2025-02-30", "1_000", "="])
def test_text_fields_and_keys_keep_what_was_written(text: str) -> None:
    """Neither a value nor a key is converted."""
    labels = spec_of("Rule", f"\n  given: m\n  labels:\n    {text}: {text}")["labels"]
    assert labels == {text: text}
    assert [type(part) for part in (*labels, *labels.values())] == [str, str]


def test_typed_fields_get_booleans_numbers_and_times() -> None:
    """Files that meant a boolean or a number keep working; leading zeros are not octal."""
    rule = spec_of("Rule", "{given: m, dry_run: yes, budget: 010, min_share: 0.10, cool_down: no}")
    assert [rule[n] for n in ("dry_run", "budget", "min_share", "cool_down")] == [True, 10, 0.1, 0]
    arms = "arms: [{name: no}, {name: b}]"
    test = spec_of("Experiment", f"{{model: m, {arms}, units: 1e3, start: 1970-01-01 02:00:00 +2}}")
    assert (test["units"], test["start"], test["arms"][0]["name"]) == (1000, 0, "no")
    settings = spec_of("Schedule", "{family: f, new_data: on, settings: {eta: 0.10, a: 12:30}}")
    assert settings["settings"] == {"eta": 0.1, "a": "12:30"}
    with pytest.raises(BadInput, match="12:30"):
        spec_of("Monitor", "{family: f, every: 12:30}")
    with pytest.raises(BadInput, match="no unit"):
        spec_of("Monitor", "{family: f, every: 3_600}")


@pytest.mark.parametrize(
    ("allowed", "holds", "fails"),
    [
        ("[NO, SE]", "NO", "DE"),
        ("[01067, 01069]", "01067", "01068"),
        ("[0.40, 6e-1]", 0.5, 0.7),
        ("[yes]", True, False),
        ("[yes]", "yes", "no"),
        ("[no, yes]", True, "maybe"),
        ("[true]", True, False),
        ("[2025-03-01]", "2025-03-01", "2025-03-02"),
    ],
)
def test_conditions_of_chains_match_what_was_written(allowed: str, holds: Any, fails: Any) -> None:
    """Codes are text, ranges are numbers, and yes matches both the word and the boolean."""
    part = Chain.from_data(chain(f"{{x: {allowed}}}")).parts[1]
    assert (part.should_run({"x": holds}), part.should_run({"x": fails})) == (True, False)


def test_a_repeated_key_is_refused_with_both_lines() -> None:
    """Repeating the same value, and overriding a merged one, lose nothing."""
    with pytest.raises(BadInput, match=r"x\.yaml:6:3: .*key 'tier' \(first set on line 5"):
        spec_of("Project", "\n  tier: 1\n  tier: 2")
    assert spec_of("Project", "{tier: 2, tier: 2}")["tier"] == 2
    assert read_yaml_text("a: &a {x: 1, y: 2}\nb: {<<: *a, x: 3}")["b"] == {"x": 3, "y": 2}
    with pytest.raises(yaml.YAMLError, match="alias"):
        read_yaml_text("&a [*a]")


def test_ordinary_yaml_is_read_as_before() -> None:
    """PyYAML is the reference for every file that ships with the product."""
    for file in (*CONFIG_DIR.glob("*.yaml"), *CONFIG_DIR.glob("capacity/*.yaml")):
        assert parse_unquoted(read_yaml_text(file.read_text())) == yaml.safe_load(
            file.read_text()
        ), file


def test_settings_and_project_names(tmp_path: Path) -> None:
    """Switches accept every spelling, text stays text, and a second group is not dropped."""
    usual = parse_saved_settings({}, tmp_path)
    text = "http: {auth: yes}\nstream: {kafka_tls: on, kafka_user: 010}\nserving: {grpc_port: off}"
    _, applied, waiting = reload_settings(usual, written(tmp_path, text), {})
    assert "stream.kafka_tls" in applied + waiting
    assert reload_settings(usual, written(tmp_path, text), {})[0].stream.kafka_user == "010"
    with pytest.raises(TondoError, match="duplicate key 'http'"):
        reload_settings(usual, written(tmp_path, "http: {port: 1}\nhttp: {auth: on}"), {})
    written(tmp_path, "kind: Project\nmetadata: {name: no}", "project.yml")
    assert detect_project(tmp_path) == "no"


def test_the_gateway_keeps_zeros_and_text(tmp_path: Path) -> None:
    """A pause of 0 is not replaced by the default."""
    config = load_config(written(tmp_path, GATEWAY))
    route = config.routes["chat"]
    assert (route.retries.backoff_s, route.retries.longest_wait_s) == (0, 0)
    assert (route.targets[0].model, config.providers[0].private) == ("1.10", True)


@pytest.mark.parametrize(
    ("more", "warning"),
    [
        ("prices: {ecko: {free: true}}", "prices.ecko is not used"),
        ("prices: {echo: {free: true, usd_per_request: 1}}", "usd_per_request has no effect"),
        ("projects: {shop: {usd_per_month: 0}}", "means no limit"),
        ("policies: {p: {steps: [{step: pii, phrases: [a]}]}}", "phrases has no effect"),
    ],
)
def test_the_gateway_warns_about_settings_without_effect(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, more: str, warning: str
) -> None:
    """It still starts."""
    load_config(written(tmp_path, GATEWAY + more))
    assert warning in caplog.text


def test_prompts_cases_and_schemas(tmp_path: Path) -> None:
    """Variables have their declared types, and expected answers are compared as written."""
    prompt = """
    model: chat
    messages: [{role: user, content: "{{country}} {{vip}}"}]
    variables: {country: {default: NO}, vip: {type: boolean, default: no}}
    settings: {temperature: 0.20, stop: [no], stream: no}
    """
    template = read_template("p", 1, read_prompt(written(tmp_path, prompt)))
    assert template.fill({})["messages"][0]["content"] == "NO false"
    assert template.settings == {"temperature": 0.2, "stop": ["no"], "stream": False}
    cases = written(tmp_path, "- {variables: {country: NO, vip: yes}, expected: yes}")
    case = {"variables": {"country": "NO", "vip": True}, "expected": "yes"}
    assert read_cases(cases, GraderConfig(), [template]) == [case]
    with pytest.raises(BadInput, match="no expected output"):
        read_cases(written(tmp_path, "- {variables: {}, expected: null}"), GraderConfig())
    schema = read_schema(written(tmp_path, "{enum: [yes, no], additionalProperties: no}"))
    assert schema == {"enum": ["yes", "no"], "additionalProperties": False}


def test_values_on_the_command_line() -> None:
    """Numbers are decimal, names are names, and nothing is dropped or rounded."""
    texts = {"seed": "010", "eta": "1e-3", "without": "no", "at": "12:30", "int8": "yes"}
    values = {"seed": 10, "eta": 0.001, "without": "no", "at": "12:30", "int8": True}
    assert parse_training_settings(texts) == values
    for setting in ({"eta": ""}, {"rounds": "2.5"}):
        with pytest.raises(BadInput):
            parse_training_settings(setting)
    assert read_space({"eta": "1e-3,0.10"})[0]["eta"].ends() == (0.001, 0.1)


@pytest.mark.parametrize("text", ["! champion", "!champion", "!", "! 'a'", "!!champion"])
def test_a_value_that_starts_with_an_exclamation_mark_needs_quotes(text: str) -> None:
    """Dropping the mark would give a condition the opposite meaning."""
    with pytest.raises(BadInput, match="put it in quotes"):
        spec_of("Rule", f"\n  given: m\n  when: version\n  only_if: {text}")
    assert read_yaml_text(f'a: "{text}"\nb: !!str c') == {"a": text, "b": "c"}


@pytest.mark.parametrize("tag", [tag for tag in yaml.SafeLoader.yaml_constructors if tag])
def test_no_explicit_tag_gives_a_raw_error(tag: str) -> None:
    """With any value, in a field of any type."""
    for text in ("y", "'y'", "''", "", "[a]", "{a: b}", "[{a: b}]", "'2025-02-30'", "/w==", "é"):
        value = f"!<{tag}> {text} "
        for spec in (value, f"{{family: {value}}}", f"{{family: f, rollout: {value}}}"):
            with suppress(TondoError):
                spec_of("Deployment", spec)
        with suppress(TondoError):
            spec_of("Schedule", f"{{family: f, cron: '0 * * * *', settings: {{a: {value}}}}}")


@pytest.mark.parametrize("text", ["!!bool y", "!!null y", "!!int 'y'", "!!map [y]"])
def test_a_value_that_does_not_fit_its_tag_is_refused_with_its_line(text: str) -> None:
    """The error names the tag."""
    with pytest.raises(TondoError, match=rf"x\.yaml:4.*not a valid {text.split()[0]}"):
        spec_of("Deployment", f"{{family: {text}}}")
