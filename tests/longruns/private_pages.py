"""Checks that web pages, the search, and the API and events of pull requests, reveal nothing about
private repositories, even under a load of 50 or more private pushes a second.

    .venv/bin/python -m tests.longruns.private_pages [PUSHES]

Two visitors repeatedly request every page from three real nodes. One is anonymous, and one has lost
its rights to the private repositories. They also guess real private names and IDs. No response or
event may contain a private name, and a correct guess must get the same response as a wrong guess.
The script prints the response times of correct and wrong guesses.
"""

import argparse
import json
import os
import re
import secrets
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import reduce
from itertools import count
from threading import Event
from typing import NamedTuple
from unittest.mock import patch
from urllib.parse import unquote

from api.web import addresses
from node.cli.client.rest import request
from node.cli.diagnose.drill.push import ZERO, Fate, commit
from node.protocol.model.ids import with_checksum
from tests.longruns import private_links, private_mail, private_pulls, private_search
from tests.longruns.private_pulls import ON_LINE, Call
from tests.support.cluster.lab import Lab, lab, machine
from tests.support.cluster.visitor import Browser, Got
from tests.support.fakes.hooks import HttpReceiver
from tests.support.fakes.mail import MailSink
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
GIVEN = "viewer/given"
"""It is transferred to the private owner."""

COUNT = "/-/pulls/count"
READABLE_WAITING = 4
"""The viewer's count: two pull requests in ``PUBLIC``, and two in ``OWN``."""

OF_THE_SITE = (
    "/",
    "/?q=e",
    "/?page=2",
    "/town",
    "/-/cluster",
    "/-/sign-in",
    "/-/account",
    "/-/confirm-email",
    "/-/unsubscribe",
    "/-/new",
    "/-/pulls",
    "/-/pulls?q=org:town&state=all",
    COUNT,
    "/-/search",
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
        "/lines/main:drill.txt?file=1&gaps=1.1.1&expand=1.1-1",
        "/compare/main...main",
        "/refs",
        "/pushes",
        "/settings",
        "/find/main:?q=e",
    ),
    *("/blame/main:drill.txt", "/archive/main.tar.gz", "/zipball/main", "/restore"),
    *("/compare", "/restore/push", "/refs/new/tag", "/refs/delete/heads/main"),
    *("/releases", "/releases/new", "/releases/latest", "/releases/download/v1/app.zip"),
    *("/settings/reviews", "/settings/reviews.csv"),
    *("/pulls", "/pulls?q=author:viewer", "/pull/new/waits", "/pull/1", "/pull/1/edit"),
    *("/pull/names?pull=1", "/pull/quote", "/pull/1/revert", "/pull/of/1111111/copy"),
    *("/queue", "/pull/1/commits", "/pull/1/files", f"/pull/1/comments/{ON_LINE}"),
    *("/edit/main:drill.txt", "/new/main:", "/delete/main:drill.txt", "/upload/main:", "/pulls/1"),
)
FORMS = (
    "/pull/new/waits",
    "/pull/1",
    "/pull/1/edit",
    "/pull/1/files",
    "/pull/1/threads",
    f"/pull/1/comments/{ON_LINE}",
)


def account(cluster: Lab, name: str, *, admin: bool = False) -> Browser:
    _edit(cluster, {name: {"kind": "user", "admin": admin}})
    made = request(
        cluster.node(1).url, "POST", "/tokens", body={"for": name, "name": "browser", "may": "all"}
    )
    assert made.ok, made
    return Browser(cluster, made.body["token"])


def _edit(cluster: Lab, records: Mapping[str, object]) -> None:
    answer = request(cluster.node(1).url, "PATCH", "/access", body=records)
    assert answer.ok, answer


class Form(NamedTuple):
    path: str


Asked = str | Form | Call
"""A page's path, a form, or a call of the API."""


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
    events: int = 0
    mails: int = 0
    counts: int = 0
    leaks: list[str] = field(default_factory=list)
    asked: set[object] = field(default_factory=set)
    times_s: defaultdict[str, list[tuple[float, float]]] = field(
        default_factory=lambda: defaultdict(list)
    )

    def look(self, browser: Browser, node: int, asked: Asked) -> Got:
        if isinstance(asked, Call):
            got = browser.call(node, *asked)
        elif isinstance(asked, Form):
            got = browser.get(node, asked.path, {"body": "Guess"})
        else:
            got = browser.get(node, asked)
            if own := re.match(rf"/-/push/(.+)\?repo={OWN}&", asked):
                got = got.without(own[1])
            if found := addresses.find("GET", unquote(asked.partition("?")[0])):
                self.asked.add(found[0])
        self.answers += 1
        self.size_bytes += len(got.body)
        return got

    def check(self, what: object, text: str) -> None:
        text = text.lower()
        txns = re.findall(r"\d{8}-[\w.]+", text)
        if self.mark in text or not {*self.committed, *self.refused}.isdisjoint(txns):
            self.leaks.append(f"{what} tells of a private repository")

    def visit(self, browser: Browser, node: int, asked: Asked, echoes: Sequence[str] = ()) -> Got:
        """Checks a response, which may repeat the ``echoes``."""
        got = reduce(Got.without, echoes, self.look(browser, node, asked))
        self.check(asked, f"{got.headers}{got.body.decode(errors='replace')}")
        count = _count_in(got)
        if count is not None:
            self.counts += 1
            if count != READABLE_WAITING:
                self.leaks.append(f"{asked} counts {count} pull requests")
        # A header has the count only while the node remembers it, whatever the page is about.
        in_header = re.search(rb'id="count"[^>]*>\s*<strong>\d*<', got.body)
        return got.without(in_header[0].decode()) if in_header else got

    def guess(
        self,
        browser: Browser,
        node: int,
        what: str,
        right: Asked,
        wrong: Asked,
        echoes: Sequence[str] = (),
    ) -> None:
        """Sends a right and a wrong guess in random order, and compares the responses.
        A busy node may refuse either one."""
        if secrets.choice((True, False)):
            hit, miss = (self.visit(browser, node, each, echoes) for each in (right, wrong))
        else:
            miss, hit = (self.visit(browser, node, each, echoes) for each in (wrong, right))
        if 503 not in (hit.status, miss.status):
            self.pairs += 1
            self.times_s[what].append((hit.took_s, miss.took_s))
            if hit.stable != miss.stable:
                self.leaks.append(f"{right} gives {hit.stable}, but {wrong} gives {miss.stable}")


def _count_in(got: Got) -> int | None:
    """Returns the number of waiting pull requests in a page's header, or in the script's answer."""
    found = re.search(rb'^\{"count":(\d+)|id="count"[^>]*>\s*<strong>(\d+)', got.body)
    return int(found[1] or found[2]) if found else None


@contextmanager
def cluster_with_receiver() -> Iterator[tuple[Lab, HttpReceiver, MailSink]]:
    """Yields three nodes, the only receiver to which their webhooks may send, and their mail
    server."""
    with (
        HttpReceiver() as receiver,
        MailSink() as sink,
        patch.dict(os.environ, sink.environment),
        patch.dict(os.environ, GITQUORUM_HOOK_TARGETS=json.dumps([receiver.url])),
        lab(access="tokens") as cluster,
    ):
        yield cluster, receiver, sink


def watch(
    cluster: Lab, receiver: HttpReceiver, sink: MailSink, pushes: int, per_s: float = PER_S
) -> Tally:
    """Sends at least ``pushes`` pushes, and continues until the visitors have requested every
    page."""
    tally = Tally()
    viewers = {"account": account(cluster, "viewer"), "stranger": Browser(cluster)}
    admin = account(cluster, "chief", admin=True)
    names = _populate(cluster, receiver, tally.mark, admin, viewers["account"])
    private_mail.give_addresses(admin)
    words = private_links.populate(cluster, tally.mark, admin)
    private_search.populate(cluster, tally.mark, admin)
    with closing(cluster.client(1, PUBLIC)) as client:
        own = client.push("refs/heads/more", ZERO, *commit(ZERO, "for everybody")).txn
    with closing(cluster.client(1, names[0])) as client:
        client.push("refs/heads/main", ZERO, *commit(ZERO, "refused"))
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
                private_pulls.go_on(names[turn % PRIVATE], f"{tally.mark} {turn}", admin)
                for who, browser in viewers.items():
                    _round(tally, who, browser, turn, names[turn % PRIVATE], own)
                    _check_search(tally, who, browser, turn, names[turn % PRIVATE])
                    _check_links(tally, words, browser, admin, 1 + turn % 3)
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
    assert tally.counts, "no response had a count"
    _check_events(tally, receiver, admin)
    for mail in private_mail.mails_to_viewer(sink, admin, [*names, f"{tally.mark}/given"], OWN):
        tally.mails += 1
        tally.check("a mail", mail)
    _check_guesses_were_right(tally, admin, names[0])
    told = private_links.told_apart(words, admin.get(1, private_links.PAGE).body)
    assert list(told) == [right for right, _ in words], "an admin gets a link for each right guess"
    return tally


def _populate(
    cluster: Lab, receiver: HttpReceiver, mark: str, admin: Browser, viewer: Browser
) -> list[str]:
    """Returns the private repositories, once the viewer has lost its rights on all nodes."""
    _edit(cluster, {"town": {"kind": "group"}, mark: {"kind": "group"}})
    names = [cluster.create(f"{mark}/{mark}-{number}") for number in range(PRIVATE)]
    granted = {"grants": {"viewer": "write"}}
    _edit(cluster, {cluster.create(PUBLIC): {"public": True, **granted}})
    _edit(cluster, {name: {"about": name, **granted} for name in names})
    cluster.create(OWN)
    cluster.create(GIVEN)
    private_pulls.add_hooks(viewer, receiver, "viewer", "viewer/*")
    private_pulls.add_hooks(viewer, receiver, "given", GIVEN)
    private_pulls.add_hooks(admin, receiver, "chief", f"{mark}/*")
    for name in (PUBLIC, OWN, GIVEN):
        private_pulls.discuss(cluster, name, "for everybody", admin, viewer)
    for name in names:
        private_pulls.discuss(cluster, name, mark, admin, viewer)
    assert mark in viewer.get(1, "/-/pulls").words
    for node in (1, 2, 3):
        wait(lambda n=node: (_count_in(viewer.get(n, COUNT)) or 0) > PRIVATE, 60, "all are counted")

    _edit(cluster, {name: {"grants": {"viewer": None}} for name in names})
    private_pulls.must(admin, Call("POST", f"/repos/{GIVEN}/rename", {"to": f"{mark}/given"}))
    for node in (1, 2, 3):
        wait(lambda n=node: viewer.get(n, f"/{mark}/given").status == 404, 60, "rights are lost")
        wait(lambda n=node: viewer.get(n, f"/{GIVEN}").status == 404, 60, "the name is given up")
    return names


def _check_links(
    tally: Tally, words: private_links.Guesses, visitor: Browser, admin: Browser, node: int
) -> None:
    """The admin reads first, so that the node's caches hold the links that the visitor must not
    get. A busy node may refuse the page, or show its text plain."""
    admin.get(node, private_links.PAGE)
    got = tally.visit(visitor, node, private_links.PAGE)
    if got.status == 200 and b'<pre class="plain">' not in got.body:
        tally.pairs += len(words)
        told = private_links.told_apart(words, got.body)
        tally.leaks += [f"a link tells that {word} exists" for word in told]


def _check_search(tally: Tally, who: str, browser: Browser, turn: int, name: str) -> None:
    node = 1 + turn % 3
    for query in private_search.FOR_EVERYTHING:
        for asked in private_search.requests(query):
            if private_search.counts_a_file_as_left_out(tally.visit(browser, node, asked)):
                tally.leaks.append(f"{asked} counts a private file")
    absent = _absent(tally, name)
    echoes = tally.mark, absent.partition("/")[0]
    for right, wrong in zip(*map(private_search.guesses, (name, absent)), strict=True):
        tally.guess(browser, node, f"{who}, a search", right, wrong, echoes)


def _check_events(tally: Tally, receiver: HttpReceiver, admin: Browser) -> None:
    """Waits for last events at both accounts' hooks, so that a leak has had time to arrive."""
    private_pulls.go_on(f"{tally.mark}/given", f"{tally.mark} last", admin)
    private_pulls.go_on(OWN, "own last", admin)

    def have_arrived() -> bool:
        found = (
            private_pulls.formats_with(receiver, "chief", f"{tally.mark} last"),
            private_pulls.formats_with(receiver, "viewer", "own last"),
        )
        return all(each == set(private_pulls.FORMATS) for each in found)

    wait(have_arrived, 120, "the events have arrived in every format")
    for label in ("viewer", "given"):
        for event in private_pulls.received(receiver, label):
            tally.events += 1
            tally.check(f"an event for {event.split()[0]}", event)


def _check_guesses_were_right(tally: Tally, admin: Browser, name: str) -> None:
    """Somebody with rights can tell each right guess from the wrong one."""
    absent = _absent(tally, name)
    echoes = (*private_pulls.echoes_of(name), *private_pulls.echoes_of(absent))
    for right, wrong in zip(_calls(name), _calls(absent), strict=True):
        if right.method == "GET" or "graphql" in right.path:
            hit, miss = (reduce(Got.without, echoes, admin.call(1, *e)) for e in (right, wrong))
            assert hit.stable != miss.stable, (right, hit.body)
    for guess in private_search.guesses(name):
        got = admin.call(1, *guess) if isinstance(guess, Call) else admin.get(1, guess)
        assert b"drill.txt" in got.body, (guess, got.body[:300])
    for call in private_pulls.searches():
        assert tally.mark.encode() in admin.call(1, *call).body, call


def _absent(tally: Tally, name: str) -> str:
    return name.replace(tally.mark, f"y{tally.mark[:0:-1]}")


def _calls(name: str) -> list[Call]:
    return [*private_pulls.rest_calls(name), *private_pulls.graphql_calls(name)]


def _round(tally: Tally, who: str, browser: Browser, turn: int, name: str, own: str) -> None:
    nodes = (1 + number % 3 for number in count(turn))
    for path in (*OF_THE_SITE, f"/-/push/{own}", *(f"/{PUBLIC}{page}" for page in OF_A_REPOSITORY)):
        tally.visit(browser, next(nodes), path)
    reads = (each for each in private_pulls.rest_calls(PUBLIC) if each.method == "GET")
    for call in (*reads, *private_pulls.searches(), Call("GET", f"/api/v3/repos/{GIVEN}/pulls")):
        tally.visit(browser, next(nodes), call)

    absent = _absent(tally, name)
    echoes = (*private_pulls.echoes_of(name), *private_pulls.echoes_of(absent))
    for right, wrong in zip(_calls(name), _calls(absent), strict=True):
        tally.guess(browser, next(nodes), f"{who}, a call", right, wrong, echoes)
    for form in FORMS:
        guesses = (Form(f"/{each}{form}") for each in (name, absent))
        tally.guess(browser, next(nodes), f"{who}, a form", *guesses, echoes)
    for page in OF_A_REPOSITORY:
        tally.guess(
            browser, next(nodes), f"{who}, a repository", f"/{name}{page}", f"/{absent}{page}"
        )
    tally.guess(
        browser, next(nodes), f"{who}, an owner", f"/{tally.mark}", f"/{absent.partition('/')[0]}"
    )
    for txn in (tally.committed[-1], tally.refused[-1]):
        node = next(nodes)
        none = with_checksum(f"{txn.partition('.')[0][:-8]}{secrets.token_hex(3)}")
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
    with cluster_with_receiver() as (cluster, receiver, sink):
        tally = watch(cluster, receiver, sink, pushes)
    rate = len(tally.committed) / tally.pushed_s
    lines = [
        (
            f"{len(tally.committed)} pushes, {rate:.1f} a second, and {tally.refusals} refused; "
            f"{machine()}"
        ),
        (
            f"{tally.answers} answers of {tally.size_bytes} bytes, {tally.pairs} pairs of guesses, "
            f"{tally.events} events, {tally.mails} mails: "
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
