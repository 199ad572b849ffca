"""The README's first screen: its tables, its commands, and what they must print."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.csv as csv

from tests.support.app.installation import Installation
from tests.support.paths import ROOT


def write_orders(folder: Path) -> None:
    """Orders and customers: in some countries more orders come back, above all large ones."""
    random = np.random.default_rng(7)
    customer = random.integers(0, 200, 3_000)
    country = random.choice(["DE", "FR", "IT"], 200)
    amount = random.gamma(2.0, 20.0, 3_000).round(2)
    chance = np.where(country[customer] == "IT", 0.5, 0.1) + amount / 200
    days = np.sort(random.uniform(0, 200, 3_000))
    start = datetime.now(UTC).replace(microsecond=0) - timedelta(days=200)
    orders = {
        "order_id": [f"o{number}" for number in range(3_000)],
        "customer_id": [f"c{number}" for number in customer],
        "amount": amount,
        "items": random.integers(1, 6, 3_000),
        "ordered_at": [start + timedelta(days=day) for day in days],
        "returned": random.random(3_000) < chance,
    }
    customers = {"customer_id": [f"c{number}" for number in range(200)], "country": country}
    csv.write_csv(pa.table(orders), folder / "orders.csv")
    csv.write_csv(pa.table(customers), folder / "customers.csv")


def readme_block(language: str) -> list[str]:
    """The lines of the README's one block of that language."""
    text = (ROOT / "README.md").read_text()
    (block,) = re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    return str(block).splitlines()


def type_line(installation: Installation, line: str) -> str:
    """Runs a line in a shell and returns its output."""
    done = installation.run("bash", "-c", line)
    assert done.returncode == 0, f"$ {line}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def deploy_and_predict(shop: Installation) -> list[str]:
    """Runs the README's commands after ``cd shop``, and returns their output."""
    init, enter, *commands = readme_block("sh")
    assert (init.partition(" --")[0], enter) == ("tondo init shop", "cd shop")
    return [type_line(shop, command) for command in commands]


def check_answers(shop: Installation, printed: list[str]) -> None:
    """The README's commands give a prediction of a model for tables of one's own."""
    deployed, answered = printed
    assert deployed.startswith("tondo predict returned --json ")
    answer = json.loads(answered)
    assert 0 < answer["predictions"][0] < 1
    assert answer["degradation"] == {"level": 0, "features": {}}
    printed = type_line(shop, f"python - <<'EOF'\n{chr(10).join(readme_block('python'))}\nEOF")
    assert "this_returned__hour" in printed  # pandas leaves out columns in the middle
    assert "'level': 0" in printed
    view = "\n".join(readme_block("py"))
    setup = "import tondo.features as f; from definitions import orders"
    customer = "customer = f.Entity('customer', key='customer_id')"
    type_line(shop, f"python - <<'EOF'\n{setup}; {customer}\n{view}\nEOF")


def follow_readme(platform: Installation) -> Installation:
    """Runs and checks the README's first screen, and returns the platform in the new project."""
    write_orders(platform.folder)
    type_line(platform, readme_block("sh")[0])
    shop = replace(platform, folder=platform.folder / "shop")
    check_answers(shop, deploy_and_predict(shop))
    return shop
