"""Reports LLM spending and remaining budgets."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import UTC, datetime
from typing import get_args

from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_audit import collect_gateway_audit
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.serving.llm.results.gateway import CostDimension, LlmAccount, LlmCost, LlmCostGroup
from tondo.app.serving.llm.service.keys import LlmKeyFile
from tondo.app.serving.llm.service.ledger import raise_spending, read_balances
from tondo.features.durations import DAY
from tondo.genai_gateway.conversation import Json
from tondo.genai_gateway.keys import ProjectLimits
from tondo.genai_gateway.money.ledger import Meter
from tondo.genai_gateway.records.spending import SpendingStore

_NANODOLLARS_PER_USD = 1e9
_ACCOUNT_COLUMNS = {"key": ["key"], "project": ["project"], "user": ["project", "user"]}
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
    monthly_budget = _read_budgets(platform)
    for kind in ("project", "key"):
        for total in _open_spending(platform).totals([kind], month_start):
            account = f"{kind} {total[kind]}"
            if account not in ledger_accounts:
                rows.append(
                    {
                        "account": account,
                        "unit": "usd",
                        "spent": total["nano_usd"] / _NANODOLLARS_PER_USD,
                        "held": 0.0,
                        "limit": monthly_budget(kind, total) or None,
                    }
                )
    return rows


def restore_spending(platform: Platform) -> None:
    """Books what the audit log has for this month and the ledger lacks. Raises Unavailable.

    A ledger lacks spending after it has moved to another store, or lost its data.
    """
    month_start = Meter("", "usd", 0).window(platform.clock.now())
    store, monthly_budget = _open_spending(platform), _read_budgets(platform)
    spending: dict[Meter, int] = {}
    for kind, columns in _ACCOUNT_COLUMNS.items():
        for total in store.totals(columns, month_start):
            if total[kind] and total["nano_usd"] and (budget := monthly_budget(kind, total)):
                account = f"{kind} {'/'.join(total[column] for column in columns)}"
                meter = Meter(account, "usd", round(budget * _NANODOLLARS_PER_USD))
                spending[meter] = total["nano_usd"]
    if spending:
        raise_spending(platform, spending)


def _read_budgets(platform: Platform) -> Callable[[str, Json], float]:
    """Returns a function from an account's kind and totals to its budget in USD, or 0 for none.

    A budget does not appear in the ledger until the first billable request.
    """
    home = LlmHome.of(platform)
    keys = {entry["name"]: entry.get("usd_per_month") for entry in LlmKeyFile(home.keys).entries()}
    projects: Mapping[str, ProjectLimits] = {}
    if home.config.exists():
        from tondo.app.serving.llm.service.config_file import load_config

        projects = load_config(home.config).projects

    def monthly_budget(kind: str, total: Json) -> float:
        if kind == "key":
            return float(keys.get(total["key"]) or 0)
        limits = projects.get(total["project"]) or projects.get("*") or ProjectLimits()
        return limits.user_usd_per_month if kind == "user" else limits.usd_per_month

    return monthly_budget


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
