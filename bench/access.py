"""Measures the cost of access control, for a node (in this process) and for its clients (``closed.py``).

The data is 20,000 tokens in 2,000 records, and 50 groups. A decision is timed from the client's secret to the ruling.

    .venv/bin/python -m bench.access [--only node|clients|tls] [--json]
"""

import argparse
import json
import random
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Mapping
from datetime import UTC, date, datetime
from pathlib import Path
from statistics import quantiles

from bench.closed import clients, clone_over_tls
from node.access.records import Group, Record, RepositoryRecord, Role, User, encode, tag_of
from node.access.rules import Credential, Right, Ruling, decide
from node.access.snapshot import Snapshot
from node.access.tokens import Token, new_secret, sha256_of
from node.protocol.model.ids import RefName, RepoId

ACCOUNTS = REPOSITORIES = 1_000
TOKENS_EACH, GROUPS, MEMBERS, GRANTS = 10, 50, 40, 5
DECISIONS = 200_000
NOW = datetime(2027, 6, 1, tzinfo=UTC)
AT_MOST = {
    "load_s": 1.0,
    "memory_mb": 40.0,
    "decision_median_us": 20.0,
    "decision_p99_us": 50.0,
    "push_ratio": 1.02,
    "push_checked_more_ms": 5.0,
    "push_unasked_ratio": 1.02,
    "push_unasked_checked_more_ms": 5.0,
    "ls_remote_more_ms": 10.0,
    "last_served_p99_ms": 100.0,
    "refused_p99_ms": 100.0,
    "clone_tls_ratio": 1.5,
}
"""Ratios and differences are relative to an open cluster, or to a cluster without TLS."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.access", description="What access rights and TLS cost.")
    parser.add_argument("--only", choices=("node", "clients", "tls"))
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    result: dict[str, float] = {}
    with tempfile.TemporaryDirectory(prefix="gitquorum-access-") as folder:
        if options.only in (None, "node"):
            result |= in_process()
        if options.only in (None, "clients"):
            result |= clients(Path(folder))
        if options.only in (None, "tls"):
            result["clone_tls_ratio"] = clone_over_tls(Path(folder))
    if options.json:
        sys.stdout.write(json.dumps(result) + "\n")
    else:
        sys.stdout.writelines(f"{what:30}{value:8.2f}   at most {AT_MOST[what]:g}\n" for what, value in result.items())
    return int(any(value > AT_MOST[what] for what, value in result.items()))


def in_process() -> dict[str, float]:
    chance = random.Random(1)
    records, secrets = world(chance)
    blobs = {tag_of(name): encode(record) for name, record in records.items()}
    began = time.perf_counter()
    access = Snapshot().updated(blobs)
    result = {"load_s": time.perf_counter() - began, "memory_mb": memory_mb(blobs)}
    cuts = quantiles(decisions_us(access, secrets, chance), n=100)
    return result | {"decision_median_us": cuts[49], "decision_p99_us": cuts[98]}


def world(chance: random.Random) -> tuple[dict[str, Record], list[str]]:
    """Returns the access records and the secrets of all tokens."""
    accounts, groups = [f"account-{n}" for n in range(ACCOUNTS)], [f"group-{n}" for n in range(GROUPS)]
    records: dict[str, Record] = {name: Group(dict.fromkeys(chance.sample(accounts, MEMBERS), "write")) for name in groups}
    secrets: list[str] = []

    def tokens() -> Mapping[str, Token]:
        new = [new_secret(chance.randbytes(24)) for _ in range(TOKENS_EACH)]
        secrets.extend(new)
        return {f"token-{n}": Token(sha256_of(secret), ends=date(2027, 12, 17)) for n, secret in enumerate(new)}

    for name in accounts:
        records[name] = User(tokens=tokens())
    for n in range(REPOSITORIES):
        grants: dict[str, Role] = dict.fromkeys(chance.sample(accounts + groups, GRANTS), "read")
        records[f"{chance.choice(groups)}/repository-{n}"] = RepositoryRecord(grants=grants, tokens=tokens())
    return records, secrets


def memory_mb(blobs: Mapping[RefName, bytes]) -> float:
    tracemalloc.start()
    access = Snapshot().updated(blobs)
    size = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert len(access.tokens) == (ACCOUNTS + REPOSITORIES) * TOKENS_EACH
    return size / 1e6


def decisions_us(access: Snapshot, secrets: list[str], chance: random.Random) -> list[float]:
    """Times decisions for random tokens on random repositories. Most are refusals, which cost more."""
    repositories = [RepoId(name) for name in access.records if "/" in name]
    times, allowed = [], 0
    for _ in range(DECISIONS):
        secret, repository = chance.choice(secrets), chance.choice(repositories)
        began = time.perf_counter_ns()
        decision = decide(access, Credential.of(secret), NOW, Right.READ, repository)
        times.append((time.perf_counter_ns() - began) / 1000)
        allowed += decision.answer is Ruling.ALLOWED
    assert allowed
    return times


if __name__ == "__main__":
    raise SystemExit(main())
