"""An upgrade from the released program must not change the invoices of its month, or of the month before."""

import copy
import shutil
import time
from pathlib import Path

from cluster import Cluster, Json, wait_for
from rules import DAY, HOUR, start_of
from tenant import Tenant

PLANS = ["professional", "enterprise", "payg"]
MONTHS = ["2031-06", "2031-07"]
# Two periods of the gateways' reports of calls. Only after one does the pause that follows count as an outage.
REPORT_SECONDS = 10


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


def amounts_of(invoice: Json, left_out: tuple[str, ...]) -> list[int]:
    """The total and the amounts of the lines, without these items."""
    total = invoice["totalMicroDollars"] - sum(x["microDollars"] for x in invoice["lines"] if x["item"] in left_out)
    return [total, *sorted(x["microDollars"] for x in invoice["lines"] if x["item"] not in left_out)]


def go_on(tenants: list[Tenant], new: Path | None) -> dict[str, Json]:
    """Plays the rest of the month, after an upgrade if `new` is set. Returns the invoices by their paths."""
    cluster = tenants[0].cluster
    cluster.program = new or cluster.program
    with cluster.running(start_of(MONTHS[1]) + 17 * DAY + HOUR):
        if new:
            cluster.command("cluster", "upgrade")
        use(tenants)
        time.sleep(REPORT_SECONDS)
    with cluster.running(start_of(MONTHS[1]) + 33 * DAY):
        paths = [f"{tenant.path}/invoices/{month}" for tenant in tenants for month in MONTHS]
        wait_for("the months to close", lambda: all(cluster.admin("GET", x)["status"] == "closed" for x in paths))
        return {path: cluster.admin("GET", path) for path in paths}


def upgrade(released: Path, program: Path, folder: Path, seed: int) -> tuple[Json, list[str]]:
    """The figures and the differences. Both copies run at one path, because a folder's configuration names it."""
    cluster = Cluster(released, folder)
    with cluster.running(start_of(MONTHS[0]) + 9 * DAY + HOUR):
        tenants = [Tenant(cluster, f"t-{number}", plan, seed) for number, plan in enumerate(PLANS * 2)]
        use(tenants)
    with cluster.running(start_of(MONTHS[1]) + 7 * DAY + HOUR):
        use(tenants)
    shutil.copytree(cluster.data, folder / "copy")
    old_invoices = go_on(copy.deepcopy(tenants), None)
    cluster.data.rename(folder / "not-upgraded")
    (folder / "copy").rename(cluster.data)
    new_invoices = go_on(tenants, program)
    # Releases before format 14 record no outage, so only the upgraded copy credits the last pause.
    has_credits = any(line["item"] == "slaCredit" for invoice in old_invoices.values() for line in invoice["lines"])
    left_out = () if has_credits else ("slaCredit", "carriedForward")
    old = {path: amounts_of(invoice, left_out) for path, invoice in old_invoices.items()}
    new = {path: amounts_of(invoice, left_out) for path, invoice in new_invoices.items()}
    figures = {"invoices": len(old), "lines": sum(len(amounts) - 1 for amounts in old.values()), "credits": has_credits}
    return figures, [
        f"{path}: total and lines are {new[path]}, not {old[path]}" for path in old if new[path] != old[path]
    ]
