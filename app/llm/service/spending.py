"""Reports LLM spending and remaining budgets."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import UTC, datetime
from typing import get_args

from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_audit import collect_gateway_audit
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.llm.results.gateway import CostDimension, LlmAccount, LlmCost, LlmCostGroup
from tondo.app.llm.service.keys import LlmKeyFile
from tondo.app.llm.service.ledger import read_balances
from tondo.features.durations import DAY
from tondo.genai_gateway.money.ledger import Meter
from tondo.genai_gateway.records.spending import SpendingStore

_NANODOLLARS_PER_USD = 1e9
_DIMENSIONS: dict[str, CostDimension] = {name: name for name in get_args(CostDimension)}


def list_accounts(platform: Platform, with_unlimited: bool = True) -> list[LlmAccount]:
    """Returns each account's spending, reservations and limit. Raises Unavailable.

    With ``with_unlimited``, also includes this month's costs for keys and projects without a limit.
    """
    rows: list[LlmAccount] = []
    for balance in read_balances(platform):
        scale = _NANODOLLARS_PER_USD if balance.unit == "usd" else 1
        rows.append(
            {
                "account": balance.account,
                "unit": balance.unit,
                "spent": balance.settled / scale,
                "held": balance.held / scale,
                "limit": balance.limit / scale,
            }
        )
    if not with_unlimited:
        return rows
    ledger_accounts = {row["account"] for row in rows if row["unit"] == "usd"}
    month_start = Meter("", "usd", 0).window(platform.clock.now())
    for kind in ("project", "key"):
        for total in _open_spending(platform).totals([kind], month_start):
            account = f"{kind} {total[kind]}"
            if account not in ledger_accounts:
                spent_usd, limit = (
                    total["nano_usd"] / _NANODOLLARS_PER_USD,
                    _monthly_budget(platform, kind, total[kind]),
                )
                rows.append(
                    {
                        "account": account,
                        "unit": "usd",
                        "spent": spent_usd,
                        "held": 0.0,
                        "limit": limit or None,
                    }
                )
    return rows


def _monthly_budget(platform: Platform, kind: str, name: str) -> float:
    """Returns a key's or project's configured monthly budget in USD, or 0 if it has none.

    A budget does not appear in the ledger until the first billable request.
    """
    home = LlmHome.of(platform)
    if kind == "key":
        entries = (entry for entry in LlmKeyFile(home.keys).entries() if entry["name"] == name)
        return float(next((entry.get("usd_per_month") for entry in entries), 0) or 0)
    if not home.config.exists():
        return 0.0
    from tondo.app.llm.service.assembly import load_config

    projects = load_config(home.config).projects
    limits = projects.get(name) or projects.get("*")
    return limits.usd_per_month if limits else 0.0


def project_accounts(
    platform: Platform, projects: Collection[str], with_unlimited: bool = True
) -> list[LlmAccount]:
    """Returns the accounts of the given projects, including their users' and keys' accounts."""
    month_start = Meter("", "usd", 0).window(platform.clock.now())
    entries = LlmKeyFile(LlmHome.of(platform).keys).entries()
    keys = {(entry["name"], entry.get("project", "default")) for entry in entries}
    totals = _open_spending(platform).totals(["key", "project"], month_start)
    keys |= {(total["key"], total["project"]) for total in totals}
    # Hide key names that another project also used this month: the account combines both.
    visible_keys = {key for key, _ in keys} - {
        key for key, project in keys if project not in projects
    }

    def is_visible(account: str) -> bool:
        kind, _, name = account.partition(" ")
        return name in visible_keys if kind == "key" else name.partition("/")[0] in projects

    return [row for row in list_accounts(platform, with_unlimited) if is_visible(row["account"])]


def summarize_costs(
    platform: Platform, by: Sequence[str], days: int, projects: Collection[str] | None = None
) -> list[LlmCost]:
    """Returns requests, tokens and costs for the last ``days``, grouped by ``by``.

    If ``projects`` is given, only requests from those projects are included.
    """
    if not by or not set(by) <= _DIMENSIONS.keys():
        raise BadInput(
            f"spending cannot be grouped by {','.join(by)!r}",
            f"Choose from {', '.join(_DIMENSIONS)}.",
        )
    rows: list[LlmCost] = []
    since = platform.clock.now() - (days - 1) * DAY
    for total in _open_spending(platform).totals(by, since, projects):
        group: LlmCostGroup = {}
        for name in by:
            group[_DIMENSIONS[name]] = total[name]
        if "day" in group:
            group["day"] = datetime.fromtimestamp(total["day"] * 86_400, UTC).date().isoformat()
        rows.append(
            {
                **group,
                "requests": total["requests"],
                "inputTokens": total["input_tokens"],
                "outputTokens": total["output_tokens"],
                "usd": total["nano_usd"] / _NANODOLLARS_PER_USD,
            }
        )
    return rows


def _open_spending(platform: Platform) -> SpendingStore:
    collect_gateway_audit(platform)
    home = LlmHome.of(platform)
    return SpendingStore(home.spending, home.audit)
