"""What an exchange may cost before it is sent, and what it did cost, at the time of its start."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from tondo.genai_gateway.conversation import ChatRequest, Usage
from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.exchange import Exchange
from tondo.genai_gateway.money.options import BilledOption, billed_options, requested_tier
from tondo.genai_gateway.money.prices import Price
from tondo.genai_gateway.upstreams.routing import Target

_PLAIN_CHAT = BilledOption("model", "output_mtok")


@dataclass(frozen=True, slots=True)
class Pricing:
    """Prices exchanges in nano-dollars.

    Attributes:
        lookup_price: Returns the price of a provider's model, or None if it is unknown.
        sends: Checks whether a target would receive an option, since other APIs drop some.
    """

    lookup_price: Callable[[str, str], Price | None]
    sends: Callable[[Target, ChatRequest, str], bool]

    def has_price(self, target: Target | None) -> bool:
        """Checks whether a price is available for the target model."""
        return target is not None and self.lookup_price(target.provider, target.model) is not None

    def cost(self, exchange: Exchange, target: Target | None, usage: Usage) -> int:
        """Returns the cost of a target's usage, or 0 if it has no price.

        A call to another model whose price is unknown costs as much as one to the target.
        """
        if target is None or exchange.cache == "hit":
            return 0
        cost = 0
        for call in usage.calls or (usage,):
            if price := self._price_of(target, call) or self._price_of(target, usage):
                billed = replace(call, tier=usage.tier) if usage.tier and not call.tier else call
                cost += price.cost(billed, exchange.started)
        return cost

    def most(self, exchange: Exchange, limits: Usage) -> int:
        """Returns the cost to reserve, given the most tokens that one model call can use.

        Raises BadRequest if a target or an option has no price, unless the route allows that.
        """
        request, options = exchange.request, []
        if request.extra or request.tools:
            limits = replace(limits, tier=requested_tier(request))
            options = list(billed_options(request, limits))
        return max(self._most_of(exchange, t, limits, options) for t in exchange.route.targets)

    def _most_of(
        self, exchange: Exchange, target: Target, limits: Usage, options: list[BilledOption]
    ) -> int:
        at, must_price = exchange.started, not exchange.route.allow_unpriced
        price = self._price_of(target, limits)
        if price is None or (limits.output and not _PLAIN_CHAT.is_priced_by(price, at)):
            if not must_price:
                return 0
            raise BadRequest(
                f"the price of {target.name} is unknown, so the budget cannot be enforced",
                "Ask the operator to configure a price or set allow_unpriced for the model.",
                "model",
            )
        cost = price.most(limits, at)
        for option in options:
            option_price = self._price_of(target, option.adds or limits)
            if option.is_priced_by(option_price, at):
                cost += option_price.most(option.adds, at) if option_price and option.adds else 0
            elif must_price and self.sends(target, exchange.request, option.name):
                raise BadRequest(
                    f"the price of {option.name} on {target.name} is unknown, so the budget cannot"
                    " be enforced",
                    f"Remove {option.name}, or ask the operator to set allow_unpriced for the"
                    " model.",
                    option.name if option.name in exchange.request.extra else "tools",
                )
        return cost

    def _price_of(self, target: Target, call: Usage) -> Price | None:
        return self.lookup_price(target.provider, call.model or target.model)
