"""Checks that web pages reveal nothing about private repositories, even under a load of 50 or more
private pushes a second.

    .venv/bin/python -m tests.longruns.private_pages [PUSHES]

Two visitors repeatedly request every page from three real nodes. One is anonymous, and one may read
a single public repository. They also guess real private repository names and push IDs. No response
may contain a private name, and a correct guess must get the same response as a wrong guess. The
script prints the response times of correct and wrong guesses.
"""

import argparse
import re
import secrets
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from itertools import count
from threading import Event
from urllib.parse import unquote

from api.web import addresses
from node.client.rest import request
from node.command.drill.push import ZERO, Fate, commit
from tests.support.cluster.lab import Lab, lab, machine
from tests.support.cluster.visitor import Browser, Got
from tests.support.waiting import wait

PER_S = 55
"""The upper limit on pushes per second.
It is set above the target of 50, so that the target can be reached."""
PRIVATE = 6
PUSHERS = 4 * PRIVATE
"""The number of pushing clients.
Each waits for its response, so they sustain the rate if a push takes at most 0.4 s."""
REFUSED_EVERY = 10
PUBLIC = "town/square"
OWN = "viewer/own"

OF_THE_SITE = (
    "/",
    "/?q=e",
    "/?page=2",
    "/town",
    "/-/cluster",
    "/-/sign-in",
    "/-/account",
    "/-/new",
    "/-/pulls",
    "/-/trash",
    "/-/none",
    "/-/help",
    "/-/sign-in/corp",
    "/-/sign-in/corp/callback",
    "/-/admin/accounts",
    "/-/admin/accounts/viewer",
    "/-/admin/groups",
    "/-/admin/groups/town",
    "/-/admin/webhooks",
    "/-/admin/log",
)
OF_A_REPOSITORY = (
    *(
        "",
        "/files/main:",
        "/files/main:drill.txt",
        "/files/main:none",
        "/blob/main/drill.txt",
        "/raw/main:drill.txt",
        "/log",
    ),
    *(
        "/commit/main",
        "/commit/main.patch",
        "/compare/main...main",
        "/refs",
        "/pushes",
        "/settings",
        "/find/main:?q=e",
    ),
    *("/blame/main:drill.txt", "/archive/main.tar.gz", "/zipball/main", "/restore"),
    *("/releases", "/releases/latest", "/releases/download/v1/app.zip"),
)


def account(cluster: Lab, name: str, *, admin: bool = False) -> Browser:
    _edit(cluster, {name: {"kind": "user", "admin": admin}})
    made = request(
        cluster.node(1).url, "POST", "/tokens", body={"for": name, "name": "browser", "may": "all"}
    )
    assert made.ok, made
    return Browser(cluster, made.body["token"])


def _edit(cluster: Lab, patch: Mapping[str, object]) -> None:
    answer = request(cluster.node(1).url, "PATCH", "/access", body=patch)
    assert answer.ok, answer


@dataclass
class Tally:
    """The results of a run. All private data contains the string ``mark``: owner, names,
    descriptions, branches and files."""

    mark: str = field(default_factory=lambda: f"x{secrets.token_hex(6)}")
    committed: list[str] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)
    """The IDs of refused pushes.
    The git client never receives these IDs, so the test reads one from the cluster page."""
    refusals: int = 0
    pushed_s: float = 0.0
    answers: int = 0
    size_bytes: int = 0
    pairs: int = 0
    leaks: list[str] = field(default_factory=list)
    asked: set[object] = field(default_factory=set)
    times_s: defaultdict[str, list[tuple[float, float]]] = field(
        default_factory=lambda: defaultdict(list)
    )

    def look(self, browser: Browser, node: int, path: str) -> Got:
        got = browser.get(node, path)
        if asked := re.match(rf"/-/push/(.+)\?repo={OWN}&", path):
            got = got.without(asked[1])
        self.answers += 1
        self.size_bytes += len(got.body)
        found = addresses.find("GET", unquote(path.partition("?")[0]))
        if found:
            self.asked.add(found[0])
        text = f"{got.headers}{got.body.decode(errors='replace')}".lower()
        if self.mark in text or not {*self.committed, *self.refused}.isdisjoint(
            re.findall(r"\d{8}-[\w.]+", text)
        ):
            self.leaks.append(f"{path} tells of a private repository")
        return got

    def guess(self, browser: Browser, node: int, what: str, right: str, wrong: str) -> None:
        """Sends a right and a wrong guess in random order, and compares the responses.
        A busy node may refuse either one."""
        got = {
            path: self.look(browser, node, path)
            for path in (right, wrong)[:: secrets.choice((1, -1))]
        }
        if 503 not in (got[right].status, got[wrong].status):
            self.pairs += 1
            self.times_s[what].append((got[right].took_s, got[wrong].took_s))
            if got[right].stable != got[wrong].stable:
                self.leaks.append(f"{right} differs from {wrong}")


def watch(cluster: Lab, pushes: int, per_s: float = PER_S) -> Tally:
    """Sends at least ``pushes`` pushes, and continues until the visitors have requested every
    page."""
    tally = Tally()
    viewers = {"account": account(cluster, "viewer"), "stranger": Browser(cluster)}
    admin = account(cluster, "chief", admin=True)
    _edit(cluster, {"town": {"kind": "group"}, tally.mark: {"kind": "group"}})
    names = [cluster.create(f"{tally.mark}/{tally.mark}-{number}") for number in range(PRIVATE)]
    _edit(
        cluster,
        {cluster.create(PUBLIC): {"public": True}, **{name: {"about": name} for name in names}},
    )
    cluster.create(OWN)
    with closing(cluster.client(1, PUBLIC)) as client:
        own = client.push("refs/heads/main", ZERO, *commit(ZERO, "for everybody")).txn
    with closing(cluster.client(1, names[0])) as client:
        for text in ("taken", "refused"):
            client.push("refs/heads/main", ZERO, *commit(ZERO, text))
    tally.refused = re.findall(r'/-/push/([^"]+)', admin.get(1, "/-/cluster").body.decode())[:1]
    assert "✗ refused" in admin.get(1, f"/-/push/{tally.refused[0]}").words
    done = Event()
    began_at = time.monotonic()
    with ThreadPoolExecutor(PUSHERS) as pool:
        pushers = [
            pool.submit(_push, cluster, n, names[n % PRIVATE], tally, done, per_s)
            for n in range(PUSHERS)
        ]
        try:
            wait(lambda: tally.refusals, 60, "a push is committed, and one refused")
            for turn in count():
                for who, browser in viewers.items():
                    _round(tally, who, browser, turn, names[turn % PRIVATE], own)
                assert not any(each.done() for each in pushers), [
                    each.exception() for each in pushers if each.done()
                ]
                if len(tally.committed) >= pushes:
                    break
        finally:
            done.set()
    tally.pushed_s = time.monotonic() - began_at
    assert tally.mark in admin.get(1, "/-/cluster").words, (
        "an admin sees the names, so they could have been found"
    )
    shown = viewers["account"].get(1, f"/{PUBLIC}/files/main:drill.txt").words
    assert "for everybody" in shown, shown
    missed = [
        each.pattern.pattern
        for each in addresses.ADDRESSES
        if each.method == "GET" and each not in tally.asked
    ]
    assert not missed, f"not asked for: {missed}"
    return tally


def _round(tally: Tally, who: str, browser: Browser, turn: int, name: str, own: str) -> None:
    nodes = (1 + number % 3 for number in count(turn))
    for path in (*OF_THE_SITE, f"/-/push/{own}", *(f"/{PUBLIC}{page}" for page in OF_A_REPOSITORY)):
        tally.look(browser, next(nodes), path)
    absent = name.replace(tally.mark, f"y{tally.mark[:0:-1]}")
    for page in OF_A_REPOSITORY:
        tally.guess(
            browser, next(nodes), f"{who}, a repository", f"/{name}{page}", f"/{absent}{page}"
        )
    tally.guess(
        browser, next(nodes), f"{who}, an owner", f"/{tally.mark}", f"/{absent.partition('/')[0]}"
    )
    for txn in (tally.committed[-1], tally.refused[-1]):
        node = next(nodes)
        none = f"{txn[:-4]}zzzz"
        tally.guess(browser, node, f"{who}, a push", f"/-/push/{txn}", f"/-/push/{none}")
        tally.guess(
            browser,
            node,
            f"{who}, a base",
            f"/-/push/{txn}?repo={name}&base=1",
            f"/-/push/{none}?repo={absent}&base=1",
        )
        tally.guess(
            browser,
            node,
            f"{who}, an own base",
            *(f"/-/push/{each}?repo={OWN}&base=0" for each in (txn, none)),
        )


def _push(cluster: Lab, pusher: int, name: str, tally: Tally, done: Event, per_s: float) -> None:
    """Pushes at a fixed rate, catching up when late.
    Some pushes are invalid, so that the cluster page has refusals to list."""
    ref = f"refs/heads/{tally.mark}-{pusher}"
    old = ZERO
    began_at = time.monotonic()
    with closing(cluster.client(1 + pusher % 3, name, 60)) as client:
        for number in count():
            if done.wait(
                max(0.0, began_at + (number * PUSHERS + pusher) / per_s - time.monotonic())
            ):
                return
            new, pack = commit(old, f"{tally.mark} {pusher} {number}")
            pushed = client.push(ref, old, new, pack)
            if pushed.fate is Fate.ACKNOWLEDGED:
                old = new
                tally.committed.append(pushed.txn)
            refusing = old != ZERO and (number + pusher) % REFUSED_EVERY == 0
            if refusing and client.push(ref, ZERO, *commit(ZERO, name)).fate is Fate.REFUSED:
                tally.refusals += 1


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("pushes", type=int, nargs="?", default=3000)
    pushes = parser.parse_args().pushes
    with lab(access="tokens") as cluster:
        tally = watch(cluster, pushes)
    rate = len(tally.committed) / tally.pushed_s
    lines = [
        (
            f"{len(tally.committed)} pushes, {rate:.1f} a second, and {tally.refusals} refused; "
            f"{machine()}"
        ),
        (
            f"{tally.answers} answers of {tally.size_bytes} bytes, {tally.pairs} pairs of guesses: "
            f"{len(tally.leaks)} leaks"
        ),
    ]
    for what, pairs in tally.times_s.items():
        right_ms, wrong_ms = (1000 * statistics.median(times) for times in zip(*pairs, strict=True))
        slower = f"slower in {sum(right > wrong for right, wrong in pairs)} of {len(pairs)}"
        lines.append(
            f"{what}: median {right_ms:.1f} ms if it exists, {wrong_ms:.1f} ms if not; {slower}"
        )
    sys.stdout.writelines(f"{line}\n" for line in (*lines, *tally.leaks[:20]))
    return int(bool(tally.leaks))


if __name__ == "__main__":
    raise SystemExit(main())
