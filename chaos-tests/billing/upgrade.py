"""An upgrade from the released program must not change the invoices of its month, or of the month before."""

import copy
import shutil
from pathlib import Path

from cluster import Cluster, Json, wait_for
from rules import DAY, HOUR, start_of
from tenant import Tenant

PLANS = ["professional", "enterprise", "payg"]
MONTHS = ["2031-06", "2031-07"]


def use(tenants: list[Tenant]) -> None:
    """Changes of every kind that the released program knows, with sessions under two plans."""
    for tenant in tenants:
        tenant.use(15, moves=False)
        tenant.change_plan(tenant.random.choice(PLANS))
        for change in [tenant.change_member] * 4 + [tenant.change_teams, tenant.correct]:
            change()
        tenant.use(15, moves=False)
    wait_for("the bookings", lambda: all(map(is_booked, tenants)))


def is_booked(tenant: Tenant) -> bool:
    """Whether the ledger has all sessions of the tenant."""
    ledger = tenant.cluster.send("GET", "/api/v2/usage/export", tenant.owner["key"])[1]
    return ledger.count('"kind":"session"') >= len(tenant.history.activations)


def amounts_of(invoice: Json) -> list[int]:
    """The total and the lines, before an SLA credit and what that carries forward.

    A pause between two visits counts as an outage only if the first visit was long enough to report its calls.
    """
    lines = [(line["item"] in ("slaCredit", "carriedForward"), line["microDollars"]) for line in invoice["lines"]]
    credit = sum(amount for is_credit, amount in lines if is_credit)
    return [invoice["totalMicroDollars"] - credit, *sorted(amount for is_credit, amount in lines if not is_credit)]


def go_on(tenants: list[Tenant], new: Path | None) -> dict[str, list[int]]:
    """Plays the rest of the month, after an upgrade if `new` is set. Returns each invoice's total and its amounts."""
    cluster, amounts = tenants[0].cluster, {}
    cluster.program = new or cluster.program
    with cluster.running(start_of(MONTHS[1]) + 17 * DAY + HOUR):
        if new:
            cluster.command("cluster", "upgrade")
        use(tenants)
    with cluster.running(start_of(MONTHS[1]) + 33 * DAY):
        paths = [f"{tenant.path}/invoices/{month}" for tenant in tenants for month in MONTHS]
        wait_for("the months to close", lambda: all(cluster.admin("GET", x)["status"] == "closed" for x in paths))
        for path in paths:
            amounts[path] = amounts_of(cluster.admin("GET", path))
    return amounts


def upgrade(released: Path, program: Path, folder: Path, seed: int) -> tuple[Json, list[str]]:
    """The figures and the differences. Both copies run at one path, because a folder's configuration names it."""
    cluster = Cluster(released, folder)
    with cluster.running(start_of(MONTHS[0]) + 9 * DAY + HOUR):
        tenants = [Tenant(cluster, f"t-{number}", plan, seed) for number, plan in enumerate(PLANS * 2)]
        use(tenants)
    with cluster.running(start_of(MONTHS[1]) + 7 * DAY + HOUR):
        use(tenants)
    shutil.copytree(cluster.data, folder / "copy")
    old = go_on(copy.deepcopy(tenants), None)
    cluster.data.rename(folder / "not-upgraded")
    (folder / "copy").rename(cluster.data)
    new = go_on(tenants, program)
    figures = {"invoices": len(old), "lines": sum(len(amounts) - 1 for amounts in old.values())}
    return figures, [
        f"{path}: total and lines are {new[path]}, not {old[path]}" for path in old if new[path] != old[path]
    ]
