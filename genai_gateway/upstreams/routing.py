"""Routes public model names to upstream targets by capability, priority, weight and health."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby

from tondo.genai_gateway.clock import SECOND, Clock
from tondo.genai_gateway.conversation import ChatRequest, Media, Tool
from tondo.genai_gateway.errors import CannotTranslate
from tondo.genai_gateway.money.tokens import estimate_text_tokens

_FAILURE_THRESHOLD = 3
_COOLDOWN_S = 5.0
_MAX_COOLDOWN_S = 120.0


@dataclass(frozen=True, slots=True)
class Timeouts:
    """Upstream timeouts, in seconds.

    ``first_token_s`` and ``between_tokens_s`` limit idle time before and after the first token, and
    any data resets them. They are long because reasoning models can be silent for minutes. A
    ``total_s`` of 0 selects the default.
    """

    first_token_s: float = 300.0
    between_tokens_s: float = 300.0
    total_s: float = 0.0

    def total(self, stream: bool = False) -> float:
        """Returns the total timeout in seconds. Streaming requests have a longer default."""
        return self.total_s or (3_600.0 if stream else 600.0)


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """The retry policy for failed calls.

    Each target is called up to ``rounds`` times, but is not retried after a timeout. The delay
    starts at ``backoff_s`` and doubles with each failure. A longer delay requested by the upstream
    is honored up to ``longest_wait_s``; beyond that, the client receives the error.
    """

    rounds: int = 3
    backoff_s: float = 0.25
    longest_wait_s: float = 5.0


@dataclass(frozen=True, slots=True)
class Target:
    """An upstream provider and model. ``lacks`` lists unsupported capabilities, such as tools."""

    provider: str
    model: str
    weight: float = 1.0
    priority: int = 0
    context_tokens: int = 0
    lacks: frozenset[str] = frozenset()
    tokenizer: str = ""

    @property
    def name(self) -> str:
        """The ``PROVIDER/MODEL`` identifier used in headers and metrics."""
        return f"{self.provider}/{self.model}"


@dataclass(frozen=True, slots=True)
class Route:
    """The upstream targets and settings for a public model name.

    ``cache_by`` selects how requests are matched to cached responses: ``words`` or ``wording``.
    The route exists only for ``projects``, where ``*`` means all. None leaves that to its targets.
    """

    name: str
    targets: tuple[Target, ...]
    timeouts: Timeouts = Timeouts()
    retries: RetryPolicy = RetryPolicy()
    hedge_after_s: float = 0.0
    policy: str = ""
    cache_s: int = 0
    cache_by: str = "words"
    max_output_tokens: int = 4096
    allow_unpriced: bool = False
    projects: frozenset[str] | None = None

    def is_open_to(self, project: str | None) -> bool:
        """Whether a project may use the route. None stands for the rights of all projects."""
        if project is None or self.projects is None:
            return True
        return project in self.projects or "*" in self.projects


@dataclass(slots=True)
class _TargetState:
    failures: int = 0
    cooled: int = 0
    until: int = 0


@dataclass(slots=True)
class TargetHealth:
    """A circuit breaker that puts failing targets into cooldown.

    A new cooldown never shortens one that is already in effect.
    """

    clock: Clock
    _states: dict[str, _TargetState] = field(default_factory=dict)

    def good(self, target: Target) -> None:
        """Resets a target's failure count after a successful call."""
        self._states.pop(target.name, None)

    def bad(self, target: Target, wait_s: float = 0.0) -> None:
        """Records a failed call to a target.

        Three consecutive failures start a cooldown, which doubles each time up to a limit. A
        positive ``wait_s`` immediately starts a cooldown of at least that many seconds.
        """
        state = self._states.setdefault(target.name, _TargetState())
        state.failures += 1
        cooldown_s = wait_s
        if state.failures >= _FAILURE_THRESHOLD:
            cooldown_s = max(cooldown_s, min(_COOLDOWN_S * 2.0**state.cooled, _MAX_COOLDOWN_S))
            state.cooled += 1
            state.failures = 0
        if cooldown_s > 0:
            state.until = max(state.until, self.clock.now() + round(cooldown_s * SECOND))

    def paused_until(self, target: Target) -> int:
        """Returns when a target's cooldown ends (UTC µs), or 0 if it is not in cooldown."""
        state = self._states.get(target.name)
        return state.until if state and state.until > self.clock.now() else 0


def order_targets(
    targets: Sequence[Target], health: TargetHealth, rng: random.Random
) -> list[Target]:
    """Returns the targets in the order in which to try them.

    Targets are sorted by priority, with ties broken by a weighted shuffle. Targets in cooldown come
    last.
    """
    if len(targets) == 1:
        return list(targets)
    ordered_targets: list[Target] = []
    for _, group in groupby(sorted(targets, key=lambda t: t.priority), lambda t: t.priority):
        ordered_targets += sorted(group, key=lambda t: _sampling_key(t, rng))
    return sorted(ordered_targets, key=health.paused_until)


def _sampling_key(target: Target, rng: random.Random) -> float:
    """A sort key for weighted random sampling without replacement (Efraimidis, Spirakis)."""
    return rng.expovariate(target.weight) if target.weight > 0 else float("inf")


def eligible_targets(route: Route, request: ChatRequest) -> tuple[Target, ...]:
    """Returns the targets that can handle a request. Raises CannotTranslate if none can."""
    if not any(target.lacks or target.context_tokens for target in route.targets):
        return route.targets
    # Only text is counted: the tokens of media are a guess, which must not exclude a target.
    tokenizers = {target.tokenizer for target in route.targets if target.context_tokens}
    capabilities, token_counts = (
        required_capabilities(request),
        {name: estimate_text_tokens(request, name) for name in tokenizers},
    )
    candidates = tuple(
        t
        for t in route.targets
        if not (t.lacks & capabilities) and _fits_context_window(t, token_counts)
    )
    if candidates:
        return candidates
    missing_capabilities = (
        frozenset.union(*(target.lacks for target in route.targets)) & capabilities
    )
    if missing_capabilities:
        raise CannotTranslate(
            f"no target for model {route.name} supports {', '.join(sorted(missing_capabilities))}",
            "Change the request, or use another model.",
        )
    min_tokens = min(token_counts.values())
    raise CannotTranslate(
        f"the request has about {min_tokens:,} tokens, too many for every target of {route.name}",
        "Shorten the conversation.",
        "messages",
    )


def required_capabilities(request: ChatRequest) -> frozenset[str]:
    """Returns the required capabilities: images, audios, documents, tools, schema or choices."""
    capabilities = {f"{part.kind}s" for part in request.parts() if isinstance(part, Media)}
    if any(isinstance(tool, Tool) for tool in request.tools):
        capabilities.add("tools")
    if request.output is not None and request.output.kind == "schema":
        capabilities.add("schema")
    if request.choices > 1:
        capabilities.add("choices")
    return frozenset(capabilities)


def _fits_context_window(target: Target, token_counts: Mapping[str, int]) -> bool:
    return not target.context_tokens or token_counts[target.tokenizer] <= target.context_tokens
