"""Seeded relational data sets with a planted signal, and sometimes a planted leak.

A shape builds tables in which a known score decides the label, usually by way of a link. A style
then spells tables and keys as one database or another would. Because the score is known, so is the
best result that an honest model can reach.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
import pandas as pd
from sklearn.metrics import roc_auc_score

START = pd.Timestamp("2024-01-01", tz="UTC")
ROWS, DAYS = 2_400, 360
NOUNS = {
    "customer": ("customer", "client", "company", "member", "business"),
    "order": ("order", "purchase", "delivery", "booking"),
    "product": ("product", "article", "box"),
    "region": ("region", "city", "branch"),
    "account": ("account", "card", "policy"),
    "patient": ("patient", "subject", "mouse"),
    "store": ("store", "outlet"),
    "item": ("item", "line"),
}
SPELLINGS = (
    ("{}_id", "{}_id"),
    ("id", "{}_id"),
    ("id", "{}"),
    ("{}ID", "{}ID"),
    ("Id", "{}Id"),
    ("id", "id_{}"),
    ("{}_key", "{}_key"),
    ("{} No", "{} No"),
)
"""How a key is named in its own table, and where it is referred to."""


@dataclass
class Case:
    """A data set. Keys are columns ``#entity`` in their own table, and ``@entity`` elsewhere.

    ``@entity:role`` is one of several links to an entity. The first table has the label, and
    ``score`` is all that can be known about it. No feature may read the columns ``leaks``.
    """

    random: np.random.Generator
    tables: dict[str, pd.DataFrame] = field(default_factory=dict)
    score: np.ndarray = field(default_factory=lambda: np.zeros(0))
    is_binary: bool = True
    ahead_days: int = 0
    leaks: list[str] = field(default_factory=list)
    description: str = ""
    ids: set[str] = field(default_factory=set)
    export: str = ""
    noise_groups: np.ndarray | None = None

    @property
    def main(self) -> pd.DataFrame:
        """The table with the label."""
        return next(iter(self.tables.values()))

    def times(self, count: int, first: float = 0, last: float = DAYS) -> pd.DatetimeIndex:
        """Random times between two days."""
        return START + pd.to_timedelta(self.random.uniform(first, last, count) * 86_400 // 1, "s")

    def normal(self, count: int) -> np.ndarray:
        """Standard normal numbers as a file would have them."""
        return self.random.normal(size=count).round(3)

    def orders(self, customers: int = 600, *, is_timed: bool | None = None) -> pd.DataFrame:
        """Adds the main table: orders of customers, with columns that say nothing."""
        orders = pd.DataFrame({
            "#order": np.arange(ROWS),
            "@customer": self.random.integers(0, customers, ROWS),
            "weight": self.random.gamma(2, 3, ROWS).round(2),
            "parcels": self.random.integers(1, 6, ROWS),
            "channel": self.random.choice(["web", "app", "phone"], ROWS),
        })  # fmt: skip
        if is_timed or (is_timed is None and self.random.random() < 0.7):
            orders["placed_at"] = self.times(ROWS).sort_values()
        self.tables["order"] = orders
        return orders

    def entities(self, name: str, count: int, **columns: object) -> pd.DataFrame:
        """Adds a table with one row for each of some entities."""
        table = pd.DataFrame({f"#{name}": np.arange(count), **columns})
        self.tables[name] = table.assign(rating=self.normal(count))
        return self.tables[name]

    def honest_score(self) -> float:
        """The AUC or R² of the planted score."""
        label = self.main["target"].to_numpy(float)
        if self.is_binary:
            return float(roc_auc_score(label, self.score))
        return float(np.corrcoef(label, self.score)[0, 1] ** 2)


def parent(case: Case) -> None:
    """A column of the customer decides."""
    orders = case.orders()
    customers = case.entities("customer", 600, tenure=case.normal(600))
    customers["joined_on"] = case.times(600, -900, -1)
    case.score = customers.tenure.to_numpy()[orders["@customer"]]


def partial_parent(case: Case) -> None:
    """The table of customers lacks more than half of them."""
    parent(case)
    customers = case.tables["customer"] = case.tables["customer"].sample(270, random_state=1)
    case.score = case.score * case.main["@customer"].isin(customers["#customer"]).to_numpy()


def two_links(case: Case) -> None:
    """The difference between a sender and a receiver decides."""
    orders = case.orders().rename(columns={"@customer": "@customer:sending"})
    orders["@customer:receiving"] = case.random.integers(0, 600, ROWS)
    case.tables["order"] = orders
    size = case.entities("customer", 600, size=case.normal(600))["size"].to_numpy()
    case.score = size[orders["@customer:sending"]] - size[orders["@customer:receiving"]]


def grandparent(case: Case) -> None:
    """A column of the customer's region decides."""
    orders, region = case.orders(), case.random.integers(0, 200, 600)
    case.entities("customer", 600, **{"@region": region})
    income = case.entities("region", 200, income=case.normal(200)).income.to_numpy()
    case.score = income[region[orders["@customer"]]]


def events(case: Case) -> None:
    """The customer's earlier visits decide."""
    orders, mood = case.orders(is_timed=True), case.normal(600)
    who = case.random.integers(0, 600, 6_000)
    visits = {"#visit": np.arange(6_000), "@customer": who, "seen_at": case.times(6_000, -200)}
    case.tables["visit"] = pd.DataFrame(visits).assign(minutes=mood[who] + 0.3 * case.normal(6_000))
    if case.random.random() < 0.5:
        case.entities("customer", 600)
    case.score = mood[orders["@customer"]]


def lines(case: Case) -> None:
    """The total of the order's lines decides; they have no time, or that of the order."""
    orders, order = case.orders(), case.random.integers(0, ROWS, 3 * ROWS)
    price = case.random.gamma(3, 5, len(order)).round(2)
    case.tables["position"] = pd.DataFrame({"@order": order, "price": price})
    if "placed_at" in orders and case.random.random() < 0.5:
        case.tables["position"]["created_at"] = orders.placed_at.array[order]
    case.score = np.bincount(order, price, ROWS)


def lines_of_products(case: Case) -> None:
    """A column of the products in the order's lines decides."""
    case.orders()
    order, product = np.repeat(np.arange(ROWS), 2), case.random.integers(0, 300, 2 * ROWS)
    case.tables["position"] = pd.DataFrame({"@order": order, "@product": product})
    fragility = case.entities("product", 300, fragility=case.normal(300)).fragility.to_numpy()
    case.score = np.bincount(order, fragility[product])


def grandchildren(case: Case) -> None:
    """The earlier payments from a customer's accounts decide."""
    customers = case.entities("customer", ROWS)
    if case.random.random() < 0.6:
        customers["reviewed_at"] = case.times(ROWS)
    owner = np.concatenate([np.arange(ROWS), case.random.integers(0, ROWS, 600)])
    case.entities("account", len(owner), **{"@customer": owner})
    case.score, account = case.normal(ROWS), np.repeat(np.arange(len(owner)), 3)
    case.tables["payment"] = pd.DataFrame({
        "@account": account,
        "paid_at": case.times(len(account), -300, -1),
        "amount": case.score[owner[account]] + 0.3 * case.normal(len(account)),
    })  # fmt: skip


def versions(case: Case) -> None:
    """The version of the customer that held at the time decides, and so would its end."""
    orders = case.orders(is_timed=True)
    days = np.sort(case.random.permuted(np.tile(np.arange(1, DAYS), (600, 1)), axis=1)[:, :3])
    starts = np.column_stack([np.full(600, -30), days])
    ends = np.column_stack([days, np.full(600, case.random.choice([np.nan, 60_000]))])
    level = case.normal(2_400).reshape(600, 4)
    first, last = [("valid_from", "valid_to"), ("start_date", "end_date")][case.random.integers(2)]
    case.tables["customer"] = pd.DataFrame({
        "@customer": np.repeat(np.arange(600), 4),
        first: START + pd.to_timedelta(starts.ravel(), "D"),
        last: START + pd.to_timedelta(ends.ravel(), "D"),
        "is_current": np.tile([False, False, False, True], 600),
        "level": level.ravel(),
    })  # fmt: skip
    who, day = orders["@customer"], ((orders.placed_at - START) / pd.Timedelta(days=1)).to_numpy()
    case.score = level[who, (starts[who] < day[:, None]).sum(axis=1) - 1]
    case.leaks += [last, "is_current"]


def composite_key(case: Case) -> None:
    """A column of the combination of store and item decides."""
    orders = case.orders()
    orders["@store"], orders["@item"] = case.random.integers(0, [20, 30], (ROWS, 2)).T
    store, item = np.divmod(np.arange(600), 30)
    margin = case.normal(600)
    case.tables["listing"] = pd.DataFrame({"@store": store, "@item": item, "margin": margin})
    case.score = margin[orders["@store"] * 30 + orders["@item"]]


def repeated_people(case: Case) -> None:
    """Each patient has one diagnosis and nearly equal visits, which a model could recognise."""
    who, traits = np.repeat(np.arange(1_200), 4), case.normal(4_800).reshape(1_200, 4)
    measured = (traits[who] + 0.002 * case.normal(4 * len(who)).reshape(-1, 4)).round(3)
    visits = pd.DataFrame(measured, columns=["pulse", "sodium", "iron", "urea"])
    visits["@patient"] = who
    if case.random.random() < 0.4:
        visits["seen_at"] = case.times(len(who))
    case.tables["visit"], case.score, case.noise_groups = visits, traits[who, 0], who


def series(case: Case) -> None:
    """Each item in each store has its level; the day's visitors are only known afterwards."""
    day, store, item = np.unravel_index(np.arange(80 * 6 * 8), (80, 6, 8))
    case.tables["sale"] = pd.DataFrame({
        "day": START + pd.to_timedelta(day, "D"),
        "on_offer": case.random.integers(0, 2, len(day)),
        "@store": store,
        "@item": item,
    })  # fmt: skip
    case.score, case.is_binary, case.ahead_days = case.normal(48)[store * 8 + item], False, 3


def _label(case: Case) -> None:
    case.score = (case.score - case.score.mean()) / case.score.std()
    noise = case.random.normal(size=len(case.score))
    latent = case.score + 1.1 * (noise if case.noise_groups is None else noise[case.noise_groups])
    case.main["target"] = latent > 0.4 if case.is_binary else (100 + 12 * latent).round(2)
    if case.ahead_days:
        case.main["visitors"] = (case.main.target * 30 + 40 * case.normal(len(noise))).astype(int)


def restated(case: Case) -> None:
    """A column that says the same in other words or units."""
    target = case.main.target
    case.main["status"] = np.where(target, "lost", "won") if case.is_binary else target * 1.19
    case.leaks.append("status")


def filled_in_afterwards(case: Case) -> None:
    """A refund that most of the positive rows have, and no other."""
    if not case.is_binary:
        return combined(case)
    is_filled = case.main.target & (case.random.random(len(case.main)) < 0.85)
    amounts = case.random.gamma(2, 9, len(case.main)).round(2)
    case.main["refund"] = np.where(is_filled, amounts, case.random.choice([np.nan, 0]))
    return case.leaks.append("refund")


def combined(case: Case) -> None:
    """Two or three columns from which the label can be computed, but from none alone."""
    main, count = case.main, len(case.main)
    kind, first = case.random.integers(3), case.random.uniform(20, 90, count).round(2)
    if case.is_binary:
        distance = np.where(main.target, 1, -1) * (0.01 + np.abs(case.normal(count)))
        second = first * np.exp(0.15 * distance) if kind else first + 8 * distance
    elif kind == 2:
        main["fee"] = case.random.uniform(0, 40, count).round(2)
        second = main.target - first - main.fee
    else:
        second = main.target * first if kind else main.target + first
    main["planned"], main["actual"] = first, second.round(2)
    case.leaks.append("actual")


def consequence_table(case: Case) -> None:
    """A table with rows that exist because of the label, with or without a later time."""
    own = next((name for name in case.main if name.startswith("#")), None)
    if own is None:
        return combined(case)
    main = case.main[case.main.target] if case.is_binary else case.main
    main = main.loc[main.index.repeat(case.random.integers(1, 3))]
    payout = case.normal(len(main)) if case.is_binary else main.target * 0.8
    claims = pd.DataFrame({f"@{own[1:]}": main[own], "payout": payout})
    for name in main.select_dtypes("datetimetz").columns[: case.random.integers(2)]:
        claims["filed_at"] = main[name] + pd.Timedelta(days=9)
    case.tables["claim"] = claims
    return case.leaks.append("payout")


def total_in_parent(case: Case) -> None:
    """The customer's row has a total or mean of the labels of all of their orders."""
    customers = case.tables.get("customer", pd.DataFrame())
    if "@customer" not in case.main or "#customer" not in customers:
        return consequence_table(case)
    totals = case.main.groupby("@customer").target.agg(case.random.choice(["sum", "mean"]))
    customers["lifetime"] = customers["#customer"].map(totals).astype(float).round(2)
    return case.leaks.append("lifetime")


def activity_in_parent(case: Case) -> None:
    """The customer's row has the number, the total weight and the last day of all their orders."""
    customers = case.tables.get("customer", pd.DataFrame())
    if not {"@customer", "placed_at"} <= set(case.main) or "#customer" not in customers:
        return total_in_parent(case)
    orders = case.main.groupby("@customer")
    idle = (case.main.placed_at.max() - orders.placed_at.max()).dt.days
    for name, totals in {
        "volume": orders.size(),
        "load": orders.weight.sum(),
        "idle": idle,
    }.items():
        customers[name] = customers["#customer"].map(totals).round(2)
        case.leaks.append(name)
    return None


def daily_totals(case: Case) -> None:
    """The sum of the labels of each customer's day, stamped with the midnight before."""
    if not {"@customer", "placed_at"} <= set(case.main):
        return restated(case)
    days = case.main.assign(day=case.main.placed_at.dt.floor("D")).groupby(["@customer", "day"])
    case.tables["tally"] = days.target.sum().rename("takings").reset_index()
    return None


def state_afterwards(case: Case) -> None:
    """The customer's running total of the labels after each order, with the order's time."""
    main = case.main
    if not {"#order", "@customer", "placed_at"} <= set(main):
        return combined(case)
    points = main.target.astype(float).groupby(main["@customer"]).cumsum().round(2)
    columns = {"@order": main["#order"], "noted_at": main.placed_at, "points": points}
    case.tables["standing"] = pd.DataFrame(columns)
    return case.leaks.append("points")


Step = Callable[[Case], None]
SHAPES: tuple[Step, ...] = (
    parent, partial_parent, two_links, grandparent, events, lines, lines_of_products,
    grandchildren, versions, composite_key, repeated_people, series,
)  # fmt: skip
LEAKS: tuple[Step | None, ...] = (
    None, combined, total_in_parent, None, consequence_table, filled_in_afterwards, restated,
    activity_in_parent, daily_totals, None, state_afterwards,
)  # fmt: skip


EXPORTS = ("duplicates", "overlap", "tenants")
"""Ways to write the same data: with repeated rows, in overlapping files, or with ids per tenant."""


def make_case(seed: int, folder: Path, export: str = "") -> Case:
    """Writes the files of a data set, whose label is ``target``, into a folder."""
    random = np.random.default_rng(seed)
    case = Case(random, is_binary=random.random() < 0.6, export=export)
    shape, leak = SHAPES[seed % len(SHAPES)], LEAKS[seed % len(LEAKS)]
    shape(case)
    _label(case)
    if leak and not case.ahead_days:
        leak(case)
    case.description = f"{shape.__name__}, {leak.__name__ if leak else 'no leak'}"
    if export == "tenants":
        customers = ROWS if shape is grandchildren else 600
        for table in case.tables.values():
            for name in {"#customer", "@customer"} & set(table):
                tenant, table[name] = divmod(table[name], customers // 4)
                table["realm"] = np.array(["north", "east", "south", "west"])[tenant]
    _write(case, folder)
    return case


def _write(case: Case, folder: Path) -> None:
    random = case.random
    nouns = {entity: str(random.choice(words)) for entity, words in NOUNS.items()}
    own, foreign = SPELLINGS[random.integers(len(SPELLINGS))]
    table_style, key_style = random.integers(4), random.integers(5)
    is_parquet = random.random() < 0.3
    for entity, table in case.tables.items():
        columns = {}
        for name, values in table.items():
            if name[0] not in "#@":
                columns[name] = values
                continue
            target, _, role = name[1:].partition(":")
            noun = "_".join(filter(None, (role, nouns.get(target, target))))
            pattern = own if name[0] == "#" else foreign
            header = pattern.format(noun.title().replace("_", "") if "I" in pattern else noun)
            columns[header] = _keys(values.to_numpy(), target, key_style)
            if key_style == 4 and name.startswith("@customer") and table is case.main:
                columns[header] = np.where(
                    random.random(len(table)) < 0.01, np.nan, columns[header]
                )
            if target in case.tables or pattern != "{}" or target == "patient":
                case.ids.add(header.lower().replace(" ", "_"))
        frame = pd.DataFrame(columns)
        noun = nouns.get(entity, entity)
        stem = (_plural(noun), noun, f"dim_{noun}", _plural(noun).title())[table_style]
        for suffix, rows in _files(frame, case.export).items():
            if is_parquet:
                rows.to_parquet(folder / f"{stem}{suffix}.parquet", index=False)
            else:
                rows.to_csv(folder / f"{stem}{suffix}.csv", index=False)


def _files(rows: pd.DataFrame, export: str) -> dict[str, pd.DataFrame]:
    """The rows of each file of a table, by the suffix of its name."""
    if export == "overlap":
        return {"_part1": rows[: len(rows) * 2 // 3], "_part2": rows[len(rows) // 3 :]}
    return {"": pd.concat([rows, rows[::3]]) if export == "duplicates" else rows}


def _keys(numbers: np.ndarray, entity: str, style: int) -> np.ndarray:
    """Keys from 1, from an offset, scattered, or as text."""
    offset = 1_000 * sum(entity.encode())
    if style == 3:
        return np.array([f"{entity[:2].upper()}-{number:05}" for number in numbers])
    return {1: numbers + offset, 2: numbers * 7_919 % 100_003 + offset}.get(style, numbers + 1)


def _plural(noun: str) -> str:
    if noun.endswith("y"):
        return f"{noun[:-1]}ies"
    return f"{noun}es" if noun.endswith(("s", "x", "ch")) else f"{noun}s"
