"""Many clients race for the last sessions below a spending cap. The invoice must reach the cap and never exceed it."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import REGIONS, Cluster, Json, wait_for
from rules import DAY, HOUR, month_of, start_of
from tenant import Tenant

CAP = 500_000
REQUESTS = 150
START = start_of("2031-06") + 9 * DAY + HOUR


def race(tenant: Tenant, price: int, method: str, paths: list[str], kill: bool = False) -> tuple[str, list[str]]:
    """Sends the requests from 24 threads. With `kill`, a node of the ledger's region dies after the tenth answer."""
    cluster, node, statuses = tenant.cluster, str(tenant.random.randrange(3)), []
    tenant.call("PATCH", "tenant", {"spendingCapMicroDollars": CAP, "spendingCapRefusesUse": method == "GET"})
    with ThreadPoolExecutor(24) as pool:
        for status, _ in pool.map(lambda path: cluster.send(method, f"/api/v2/{path}", tenant.owner["key"]), paths):
            statuses.append(status)
            if kill and len(statuses) == 10:
                cluster.command("dev", "node", "kill", node)
    if kill:
        cluster.command("dev", "node", "start", node)
    served, path = sum(status < 300 for status in statuses), f"invoices/{month_of(cluster.now())}"
    wait_for("the bookings", lambda: tenant.call("GET", path)["activeSessions"] >= served)
    time.sleep(3)  # A session that was refused and is booked all the same needs time to show.
    billed = tenant.call("GET", path)["totalMicroDollars"]
    found = [f"a request got {status}" for status in set(statuses) - {200, 201, 402}]
    if not CAP - price < billed <= CAP or billed != served * price:
        found.append(f"{served} sessions at {price} were served, and {billed} is billed under a cap of {CAP}")
    return f"{served}/{billed}", [f"{tenant.name}: {difference}" for difference in found]


def caps(program: Path, folder: Path, seed: int) -> tuple[Json, list[str]]:
    """The figures, as sessions/micro-dollars, and the differences."""
    cluster = Cluster(program, folder, "--regions", ",".join(REGIONS), "--rtt", "eu-us=40,us-ap=60,eu-ap=80")
    price = random.Random(seed).choice([5_000, 7_001, 10_000, 12_345])
    sessions = {"model": "graduated", "tiers": [{"microDollars": price}]}
    with cluster.running(START):
        cluster.admin("PUT", "plans/flat", {"limits": {"callsPerSecond": 1000, "burst": 1000}, "sessions": sessions})
        calm, killed, reader = (Tenant(cluster, name, "flat", seed) for name in ("calm", "killed", "reader"))
        with ThreadPoolExecutor(24) as pool:
            list(pool.map(lambda _: reader.create(), range(REQUESTS)))
        results = {"creates": race(calm, price, "POST", ["sessions"] * REQUESTS)}
        results["createsWithKill"] = race(killed, price, "POST", ["sessions"] * REQUESTS, kill=True)
    with cluster.running(START + 30 * DAY):
        results["firstReads"] = race(reader, price, "GET", [f"sessions/{session}" for session in reader.sessions])
    figures = {"cap": CAP, "price": price} | {name: figure for name, (figure, _) in results.items()}
    return figures, [difference for _, found in results.values() for difference in found]
