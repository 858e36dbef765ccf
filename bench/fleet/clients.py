"""The clients of a server: a crowd that makes many requests, and a few that keep pushing."""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from random import choice
from secrets import token_hex
from threading import Event
from typing import Any

import urllib3

from bench.fleet.ledger import Ledger
from node.cli.diagnose.drill.push import ZERO, Client, Fate, Pushed, commit
from tests.support.waiting import wait

CROWD = 32
PUSHERS = 4
PUSH_PAUSE_S = 0.25
TIMEOUT_S = 300.0
ATTEMPTS_MAX = 20
_IF_REFUSED = urllib3.Retry(
    ATTEMPTS_MAX,
    read=False,
    allowed_methods=None,
    status_forcelist=(202, 429, 503),  # 202 leaves the outcome unknown
    backoff_factor=0.5,
    backoff_max=5,
)


class Api:
    """Sends each request to any of a server's addresses.
    It is also a wallet for ``acting_with``."""

    def __init__(self, urls: Sequence[str], token: str) -> None:
        self.urls = urls
        self.token = token
        self._http = urllib3.PoolManager(
            maxsize=2 * CROWD,
            timeout=TIMEOUT_S,
            retries=_IF_REFUSED,
            headers={"Authorization": f"token {token}"},
        )

    def call(self, method: str, path: str, body: object = None, *, allowed: int = 0) -> Any:
        """Returns the answer's JSON, or None if the status is the ``allowed`` error."""
        response = self._http.request(method, choice(self.urls) + path, json=body)
        if response.status == allowed:
            return None
        assert response.status < 300, (method, path, response.status, response.data[:300])
        return response.json()

    def refs(self, name: str) -> dict[str, str]:
        """Returns nothing for a repository that does not exist."""
        found = dict[str, str]()
        path = first = f"/repos/{name}/refs?limit=1000"
        while page := self.call("GET", path, allowed=404):
            found |= {ref["name"]: ref["oid"] for ref in page["refs"]}
            if page["next"] is None:
                break
            path = f"{first}&cursor={page['next']}"
        return found

    def push(self, name: str, ref: str) -> Pushed:
        """Creates the ref with a new root commit, without a git process."""
        url = choice(self.urls)
        with closing(Client(url, url, name, TIMEOUT_S)) as client:
            return client.push(ref, ZERO, *commit(ZERO, f"{name} {ref}\n" * 20))

    def secret(self, url: str) -> str:
        return self.token

    def own(self, url: str) -> str:
        return self.token


def crowd[Item, Result](
    work: Callable[[Item], Result], items: Iterable[Item], threads: int = CROWD
) -> list[Result]:
    """Works on all items side by side. The first error ends the work."""
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, items, buffersize=32 * threads))


@contextmanager
def pushing(api: Api, ledger: Ledger) -> Iterator[dict[str, float]]:
    """Pushes new branches to the ledger's repositories, through all nodes, even dead ones.
    Fills the figures when the block ends."""
    names = list(ledger.read())
    pushes = list[Pushed]()
    ended = Event()

    def push_until_ended() -> None:
        while not ended.wait(PUSH_PAUSE_S):
            name = choice(names)
            pushed = api.push(name, f"refs/heads/{token_hex(8)}")
            if pushed.fate is Fate.ACKNOWLEDGED:
                ledger.add(name, {pushed.ref: pushed.new})
            pushes.append(pushed)

    def wait_for_a_push() -> None:
        since = time.monotonic()
        wait(
            lambda: any(
                each.fate is Fate.ACKNOWLEDGED and each.ended_at > since
                for each in pushes[-4 * PUSHERS :]
            ),
            TIMEOUT_S,
            "a push is acknowledged",
        )

    figures = dict[str, float]()
    with ThreadPoolExecutor(PUSHERS) as pool:
        pushers = [pool.submit(push_until_ended) for _ in range(PUSHERS)]
        try:
            wait_for_a_push()
            yield figures
            wait_for_a_push()
        finally:
            ended.set()
    for pusher in pushers:
        pusher.result()
    figures.update(Counter(each.fate.value for each in pushes))
    figures["slowest_s"] = max(each.took_s for each in pushes)
