"""For generated usage, the gateway charges what the published rates add up to by hand."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from fractions import Fraction
from typing import Any

import orjson
import pytest
from genai_prices.data_snapshot import get_snapshot

from tests.support.genai_gateway.gateway_exchange import (
    PATHS,
    VERSION,
    Kept,
    answering,
    asking,
    exchange,
    said,
)
from tests.support.genai_gateway.gateway_world import (
    KEY,
    Got,
    ask,
    chat_chunks,
    model_server,
    one_server,
    run,
)
from tondo.genai_gateway.assembly import GatewayParts, open_gateway
from tondo.genai_gateway.clock import SECOND, SystemClock
from tondo.genai_gateway.config import read_config
from tondo.genai_gateway.conversation import Json, Usage
from tondo.genai_gateway.keys import Caller, KeyAuthenticator, Limits, StaticKeyStore
from tondo.genai_gateway.money.price_data import PriceTable
from tondo.genai_gateway.money.prices import NANOS_PER_USD, Price
from tondo.genai_gateway.money.sqlite import SqliteLedger
from tondo.genai_gateway.records.record import ExchangeRecord

URLS = {
    "openai": "https://api.openai.com/v1",
    "anthropic": "https://api.anthropic.com",
    "google": "https://generativelanguage.googleapis.com",
    "deepseek": "https://api.deepseek.com",
}
PUBLISHED = PriceTable({}, URLS)
NOW = datetime(2027, 1, 5, tzinfo=UTC)
ADVISOR, IMAGE_MODEL = "claude-opus-4-8", "gpt-image-1.5"


@dataclass
class Case:
    """A response, and the calls behind it: each a model and disjoint counts by their rate."""

    seller: str
    schema: str
    model: str
    answer: Json
    calls: list[tuple[str, str, dict[str, int]]] = field(default_factory=list)
    options: Json = field(default_factory=dict)


def published_usd(seller: str, model: str, tier: str, counts: dict[str, int], at: datetime) -> Any:
    """Uses the library's data, but none of its logic."""
    entry: Any = get_snapshot().find_provider_model(model, None, seller, None)[1]

    def holds(rule: Any) -> bool:
        if rule is None or hasattr(rule, "start_date"):
            return rule is None or at.date() >= rule.start_date
        start, end, time = rule.start_time, rule.end_time, at.timetz()
        return bool(start <= time < end if start < end else not end <= time < start)

    periods = entry.prices if isinstance(entry.prices, list) else []
    current = [each.prices for each in periods if holds(each.constraint)]
    rates = dict(vars(current[-1] if periods else entry.prices))
    for variant in reversed(entry.price_variants or ()):
        if tier in variant.when.values() and holds(variant.constraint):
            rates |= vars(variant.prices)
    length = sum(n for key, n in counts.items() if key.startswith(("input", "cache")))
    total = Fraction(0)
    for key, count in counts.items():
        general = key.replace("_audio", "").replace("_image", "").replace("_1h", "")
        rate = next(rates[k] for k in (key, general, "input_mtok") if k in rates)
        steps = [step.price for step in getattr(rate, "tiers", ()) if length > step.start]
        usd = steps[-1] if steps else getattr(rate, "base", rate)
        total += Fraction(usd) * count / (1_000 if key.endswith("kcount") else 1_000_000)
    return total


def draw(rng: random.Random, *kinds: str) -> dict[str, int]:
    """Counts of these kinds of token, often none, and sometimes a long context."""
    counts = {f"{k}_mtok": rng.choice([0, 1, 1]) * rng.randrange(150_000) for k in kinds}
    return counts | {"input_mtok": rng.randrange(1, 200_000), "output_mtok": rng.randrange(9, 9999)}


def chat_case(rng: random.Random) -> Case:
    """Tiers, audio, and prices by the hour."""
    seller, model = rng.choice(
        [("openai", "gpt-5.5"), ("openai", "gpt-audio"), ("deepseek", "deepseek-v4-pro")]
    )
    tier = rng.choice(["default", "flex", "priority"]) if model == "gpt-5.5" else "default"
    n = draw(rng, *(("input_audio", "output_audio") if "audio" in model else ("cache_read",)))
    output = n["output_mtok"] + n.get("output_audio_mtok", 0)
    usage = {
        "prompt_tokens": sum(n.values()) - output,
        "completion_tokens": output,
        "prompt_tokens_details": {
            "cached_tokens": n.get("cache_read_mtok"),
            "audio_tokens": n.get("input_audio_mtok"),
        },
        "completion_tokens_details": {"audio_tokens": n.get("output_audio_mtok")},
    }
    answer = said("openai") | {"usage": usage}
    # A provider can serve another tier than was asked for, or not say which it served.
    options = {"service_tier": tier}
    if rng.random() < 0.7:
        answer["service_tier"] = tier
        options = {"service_tier": "priority" if model == "gpt-5.5" else "auto"}
    return Case(seller, "openai", model, answer, [(model, tier, n)], options)


def responses_case(rng: random.Random) -> Case:
    """Searches, file searches and generated images."""
    model, tier = rng.choice(["gpt-5.5", "gpt-6.1-terra"]), rng.choice(["default", "priority"])
    n, image = draw(rng, "cache_read", "cache_write"), draw(rng, "input_image", "output_image")
    details = {"cached_tokens": n["cache_read_mtok"], "cache_write_tokens": n["cache_write_mtok"]}
    usage = {"input_tokens": sum(n.values()) - n["output_mtok"], "output_tokens": n["output_mtok"]}
    answer = said("openai-responses") | {"usage": usage | {"input_tokens_details": details}}
    searches, files = rng.randrange(4), rng.randrange(3)
    n |= {"web_searches_kcount": searches, "storage_searches_kcount": files}
    actions = ["search"] * searches + ["open_page"]
    answer["output"] += [{"type": "web_search_call", "action": {"type": a}} for a in actions]
    answer["output"] += [{"type": "file_search_call"}] * files
    tools = [{"type": "web_search"}, {"type": "image_generation", "model": IMAGE_MODEL}]
    answer |= {"tools": tools, "service_tier": tier}
    case = Case("openai", "openai-responses", model, answer, [(model, tier, n)], {"tools": tools})
    if rng.random() < 0.5:
        generated = {
            "input_tokens": image["input_mtok"] + image["input_image_mtok"],
            "input_tokens_details": {"image_tokens": image["input_image_mtok"]},
            "output_tokens": image["output_mtok"] + image["output_image_mtok"],
            "output_tokens_details": {"text_tokens": image["output_mtok"]},
        }
        answer["tool_usage"] = {"image_gen": generated, "web_search": {"num_requests": searches}}
        case.calls.append((IMAGE_MODEL, "", image))
    return case


def anthropic_case(rng: random.Random) -> Case:
    """Fast mode, cache lifetimes, searches, compaction, advisors and fallbacks."""
    model = rng.choice(["claude-opus-5-5", "claude-haiku-5-5"])
    speed = rng.choice(["standard", "fast"]) if "opus" in model else "standard"
    kinds = rng.sample(["compaction", "advisor_message", "message"], rng.randrange(4))
    kinds.append(rng.choice(["message", "fallback_message"]) if kinds else "message")
    case = Case("anthropic", "anthropic", model, said("anthropic"), options={"speed": speed})
    rows = []
    for kind in kinds:
        n = draw(rng, "cache_read", "cache_write", "cache_write_1h")
        name = ADVISOR if kind in ("advisor_message", "fallback_message") else model
        case.calls.append((name, "" if kind == "advisor_message" else speed, n))
        row: Json = {"type": kind} if kind == "compaction" else {"type": kind, "model": name}
        row |= {"input_tokens": n["input_mtok"], "output_tokens": n["output_mtok"]}
        row["cache_read_input_tokens"] = n["cache_read_mtok"]
        row["cache_creation_input_tokens"] = n["cache_write_mtok"] + n["cache_write_1h_mtok"]
        rows.append(
            row | {"cache_creation": {"ephemeral_1h_input_tokens": n["cache_write_1h_mtok"]}}
        )
    searches = case.calls[-1][2]["web_searches_kcount"] = rng.randrange(3)
    usage = rows[-1] | {"speed": speed, "server_tool_use": {"web_search_requests": searches}}
    case.answer["usage"] = usage | {"iterations": rows if len(rows) > 1 else None}
    return case


def gemini_case(rng: random.Random) -> Case:
    """Cached audio, generated images, and introductory rates that end."""
    model = rng.choice(["gemini-2.5-flash", "gemini-3.8-flash", "gemini-3-pro-image-preview"])
    n = draw(rng, "cache_read", "input_audio", "cache_audio_read", "output_image")
    cached_audio, images = n["cache_audio_read_mtok"], n["output_image_mtok"]

    def modality(name: str, count: int) -> list[Json]:
        return [{"modality": name, "tokenCount": count}]

    usage = {
        "promptTokenCount": sum(n.values()) - n["output_mtok"] - images,
        "cachedContentTokenCount": n["cache_read_mtok"] + cached_audio,
        "candidatesTokenCount": n["output_mtok"] - 5 + images,
        "thoughtsTokenCount": 5,
        "promptTokensDetails": modality("AUDIO", n["input_audio_mtok"] + cached_audio),
        "cacheTokensDetails": modality("AUDIO", cached_audio),
        "candidatesTokensDetails": modality("IMAGE", images),
    }
    answer = said("gemini") | {"usageMetadata": usage}
    return Case("google", "gemini", model, answer, [(model, "", n)])


def as_stream(case: Case) -> list[bytes]:
    """The same response as server-sent events."""

    def named(kind: str, **body: Any) -> bytes:
        return b"event: %b\ndata: %b\n\n" % (kind.encode(), orjson.dumps({"type": kind, **body}))

    answer = case.answer
    if case.schema == "gemini":
        return [b"data: %b\n\n" % orjson.dumps(answer)]
    if case.schema == "openai":
        *words, _, done = chat_chunks(["Hello"])
        return [*words, b"data: %b\n\n" % orjson.dumps(answer | {"choices": []}), done]
    if case.schema == "openai-responses":
        place = {"item_id": "m", "output_index": 0, "content_index": 0}
        return [
            named("response.created", response={"id": "1", "model": "m"}),
            named("response.output_text.delta", delta="Hello", **place),
            named("response.web_search_call.completed"),
            named("response.completed", response=answer),
        ]
    start = {"input_tokens": 1, "output_tokens": 1, "speed": answer["usage"]["speed"]}
    end = {name: value for name, value in answer["usage"].items() if name != "speed"}
    return [
        named("message_start", message={"id": "1", "model": "m", "usage": start}),
        named("content_block_start", index=0, content_block={"type": "text", "text": ""}),
        named("content_block_delta", index=0, delta={"type": "text_delta", "text": "Hello"}),
        named("content_block_stop", index=0),
        named("message_delta", delta={"stop_reason": "end_turn"}, usage=end),
        named("message_stop"),
    ]


class SetClock(SystemClock):
    """Stands at a moment."""

    def __init__(self, at: datetime) -> None:
        self.at = at

    def now(self) -> int:
        """That moment."""
        return int(self.at.timestamp()) * SECOND


def send(
    case: Case, *moments: datetime, budget: float = 1e4, path: str = "", answer: Any = None
) -> list[tuple[Got, ExchangeRecord]]:
    """Sends the request at each moment to one gateway, whose stand-in has published prices."""
    path = path or PATHS.get(case.schema, "chat/completions")
    answer = answer or (as_stream(case) if case.options.get("stream") else case.answer)

    async def work() -> list[tuple[Got, ExchangeRecord]]:
        kept, clock, replies = Kept(), SetClock(NOW), []
        names = {"upstream-model": case.model} | {m: m for m in (case.model, ADVISOR, IMAGE_MODEL)}
        prices = {
            f"server/{n}": p for n, m in names.items() if (p := PUBLISHED.price(case.seller, m))
        }
        keys = StaticKeyStore({KEY: Caller("k", "p", limits=Limits(budget))})
        parts = GatewayParts("r", KeyAuthenticator(keys, clock), SqliteLedger(clock), [kept], clock)
        async with model_server(answering(answer)) as server:
            config = replace(read_config(one_server(server.url, case.schema)), prices=prices)
            app = open_gateway(config, parts)
            for clock.at in moments:
                body = asking(path, **case.options)
                replies.append(await ask(app, f"/llm/v1/{path}", body, headers=VERSION))
            await app.close()
        return list(zip(replies, kept.records, strict=True))

    return run(work())


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("generate", [chat_case, responses_case, anthropic_case, gemini_case])
def test_the_charge_is_what_the_published_rates_add_up_to(generate: Any, stream: bool) -> None:
    """Each of the calls is rounded up to a nano-dollar, and a replica follows price changes."""
    for seed in range(30):
        rng = random.Random(seed)
        case = generate(rng)
        case.options["stream"] = stream
        moments = sorted(NOW + timedelta(hours=rng.randrange(-400, 400)) for _ in range(3))
        for at, (got, record) in zip(moments, send(case, *moments), strict=True):
            assert (got.status, record.estimated) == (200, False), (seed, got.body)
            amounts = [published_usd(case.seller, *call, at) for call in case.calls]
            due = sum(math.ceil(usd * NANOS_PER_USD) for usd in amounts)
            assert record.cost_nano_usd == due, (seed, at, case)


def all_prices() -> Iterator[Price]:
    """Every published price."""
    for provider in get_snapshot().providers:
        yield from map(Price, provider.models)


def test_no_counts_break_a_price_or_exceed_its_maximum() -> None:
    """Servers report parts that are larger than their totals."""
    rng, at = random.Random(0), SetClock(NOW).now()
    for price in all_prices():
        counts: Json = {name: rng.randrange(2) * rng.randrange(99) for name in Usage().counts()}
        usage = Usage(**counts, tier=rng.choice(["", "priority", "fast"]))
        assert 0 <= price.cost(usage, at) <= price.most(replace(usage, input=300, output=200), at)


def plain(schema: str, model: str, **options: Any) -> Case:
    """A request with these options."""
    return Case(schema.partition("-")[0], schema, model, said(schema), options=options)


CLAUDE, GPT = ("anthropic", "claude-opus-5-5"), ("openai-responses", "gpt-5.5")
ADVISOR_TOOL = {"type": "advisor_20260301", "name": "advisor", "model": ADVISOR}


@pytest.mark.parametrize(
    ("target", "options"),
    [
        (GPT, {"service_tier": "priority"}),
        (GPT, {"tools": [{"type": "web_search"}]}),
        (GPT, {"tools": [{"type": "file_search"}]}),
        (GPT, {"tools": [{"type": "image_generation", "model": IMAGE_MODEL}]}),
        (GPT, {"context_management": [{"type": "compaction"}]}),
        (("openai-responses", "gpt-5.3-codex"), {"tools": [{"type": "web_search"}]}),
        (CLAUDE, {"speed": "fast"}),
        (CLAUDE, {"tools": [ADVISOR_TOOL]}),
        (CLAUDE, {"fallbacks": [{"model": ADVISOR}]}),
        (CLAUDE, {"context_management": {"edits": [{"type": "compact_20260112"}]}}),
    ],
)
def test_an_option_raises_the_reservation(target: tuple[str, str], options: Json) -> None:
    """The refusal of an empty budget names the amount."""

    def reserved(**more: Any) -> float:
        ((got, _),) = send(plain(*target, **more), NOW, budget=1e-9)
        return float(got.body.partition(b"may cost ")[2].split()[0])

    # The option's own text counts as input.
    assert reserved(**options) > 1.5 * reserved(padding=str(options))


@pytest.mark.parametrize(
    ("target", "options"),
    [
        (GPT, {"service_tier": "ultrafast"}),
        (GPT, {"prompt_cache_options": {"ttl": "12h"}}),
        (GPT, {"tools": [{"type": "code_interpreter", "container": {"type": "auto"}}]}),
        (GPT, {"tools": [{"type": "shell", "environment": {"type": "container_auto"}}]}),
        (GPT, {"tools": [{"type": "image_generation", "model": "unknown"}]}),
        (("anthropic", "claude-haiku-4-5"), {"speed": "fast"}),
        (CLAUDE, {"inference_geo": "us"}),
        (("openai", "gpt-5.5"), {"plugins": [{"id": "web"}]}),
        (CLAUDE, {"tools": [ADVISOR_TOOL | {"model": "unknown"}]}),
        (("openai", "text-embedding-3-small"), {}),
    ],
)
def test_what_has_no_price_is_refused_under_a_budget(
    target: tuple[str, str], options: Json
) -> None:
    """Without a budget, it is sent."""
    ((refused, record),) = send(plain(*target, **options), NOW)
    assert (refused.status, record.attempts) == (400, 0)
    assert b"is unknown, so the budget" in refused.body
    assert send(plain(*target, **options), NOW, budget=0)[0][0].status == 200


def test_an_option_that_the_target_never_gets_needs_no_price() -> None:
    """Another API drops it."""
    case = plain(*CLAUDE, service_tier="ultrafast", tools=[{"type": "image_generation"}])
    assert send(case, NOW, path="responses")[0][0].status == 200


def test_embeddings_have_a_published_price() -> None:
    """They have no rate for output."""
    rows = [{"index": n, "embedding": [0.1]} for n in range(2)]
    answer = {"data": rows, "usage": {"prompt_tokens": 1_000}}
    ((_, record),) = send(
        plain("openai", "text-embedding-3-small"), NOW, path="embeddings", answer=answer
    )
    assert record.cost_nano_usd == 20_000


def test_a_compaction_alone_is_charged() -> None:
    """Its totals are zero."""
    case = plain(*CLAUDE)
    step = {"type": "compaction", "input_tokens": 100_000, "output_tokens": 0}
    case.answer["usage"] = {"input_tokens": 0, "output_tokens": 0, "iterations": [step]}
    ((_, record),) = send(case, NOW)
    due = published_usd(*CLAUDE, "", {"input_mtok": 100_000}, NOW) * NANOS_PER_USD
    assert (record.cost_nano_usd, record.usage.input, record.estimated) == (due, 100_000, False)


def test_a_stream_that_breaks_off_pays_for_its_tier_and_its_searches() -> None:
    """The final usage never arrives."""
    case = plain(*GPT, stream=True, service_tier="priority", tools=[{"type": "web_search"}])
    ((_, record),) = send(case, NOW, answer=as_stream(case)[:-1])
    assert (record.usage.searches, record.usage.tier, record.estimated) == (1, "priority", True)
    assert record.cost_nano_usd > NANOS_PER_USD // 100


def test_an_operator_can_price_a_tier() -> None:
    """Other tiers stay unknown."""
    rates = {"input_usd_per_million": 1, "output_usd_per_million": 1}
    price = rates | {"tiers": {"priority": dict.fromkeys(rates, 3)}}
    config = {"prices": {"server": price}, "projects": {"*": {"usd_per_month": 1}}}
    bodies = [asking("chat", service_tier=tier) for tier in ("auto", "priority", "scale")]
    usual, dear, unknown = exchange(said("openai"), "chat/completions", *bodies, config=config)[0]
    costs = [got.headers["x-tondo-cost-usd"] for got in (usual, dear)]
    assert (costs, unknown.status) == (["0.000010000", "0.000030000"], 400)
