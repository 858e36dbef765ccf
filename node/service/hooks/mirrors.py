"""Adds, changes, lists and removes push mirrors. A mirror's record is a hook, so ``hooks.py``
decides who may do that. ``node/service/delivery/mirrors`` updates the targets."""

import asyncio
import secrets
from collections.abc import Callable, Mapping, Sequence
from itertools import batched, islice

from msgspec.structs import replace

from node.cluster.replica.parts import ClusterView
from node.common.ports.errors import ReadUnavailable
from node.common.ports.mirrors import Cause, MirrorFailed, Remote
from node.protocol.consensus.outcome import Outcome
from node.protocol.messages import HookCursorPage
from node.protocol.model.ids import NodeId
from node.protocol.model.times import UNDECIDED
from node.records.access.hooks.hook_rights import Named
from node.records.access.hooks.hooks import OVERWRITES_MAX, RETRY_PREFIX, Hook, check_pattern
from node.records.access.hooks.mirrors import check_address, check_token, check_url, url_for
from node.records.access.records import SYSTEM, RecordRefused
from node.records.access.rules import SELF, Credential, Right
from node.records.access.terms import Term
from node.records.catalog.restoration import awaits_takeover, held_back
from node.service.access.authorizer import Access
from node.service.delivery.backlog import id_of
from node.service.delivery.mirrors import comparisons
from node.service.delivery.sender import Sender
from node.service.hooks.mirror_states import MirrorReports, MirrorState, MirrorStates, State
from node.service.hooks.webhooks import START_DOUBT_MS_MAX, HookService

PAGE = 100
"""The number of mirrors in one query to the peers."""
POLL_S = 0.2
"""How often a listing asks whether a comparison has ended."""
SAMPLES_MAX = 5
"""The number of targets with which a new token is tried."""


class MirrorService:
    """Manages the mirrors of a cluster. Methods raise what those of ``HookService`` raise."""

    def __init__(
        self,
        cluster: ClusterView,
        access: Access,
        hooks: HookService,
        sender: Sender,
    ) -> None:
        self._peers = cluster.peers
        self._catalog = cluster.catalog
        self._access = access
        self._hooks = hooks
        self._sender = sender
        self._delivery = sender.mirrors

    async def add(
        self,
        by: Credential,
        name: str,
        url: str,
        repos: Sequence[str],
        token: str,
        refs: Sequence[str] = (),
    ) -> tuple[Hook, Outcome]:
        """Adds a mirror. The targets of the repositories that it names must accept the token."""
        check_token(token)
        check_address(url, token)

        def completed(hook: Hook) -> Hook:
            check_url(url, hook.repos)
            self._check_usable(hook)
            secret = self._delivery.encrypted(url, token)
            return self._armed(replace(hook, secret=secret, refs=tuple(refs)), 0)

        async def probe(hook: Hook) -> None:
            failures = await self._probe(by, name, hook, token, _named(hook))
            if failures:
                raise RecordRefused(str(failures[0]))

        return await self._hooks.create(by, name, url, repos, "mirror", completed, probe)

    async def set_token(self, by: Credential, name: str, token: str) -> Outcome | None:
        """Tries the token first, because an idle mirror would not. It is enough that one target
        accepts it, or that the targets fail for another reason."""
        check_token(token)
        _, _, found = await self._hooks.find_whole(by, name, mirror=True)
        self._check_listed(found)
        samples = [] if awaits_takeover(self._access.state.lists) else self._samples(found)
        failures = await self._probe(by, name, found, token, samples)
        for failure in failures if len(failures) == len(samples) else ():
            if failure.cause is Cause.TOKEN_REFUSED or failure.cause.is_transient:
                raise RecordRefused(str(failure))

        def edit(mirror: Hook) -> Hook:
            return replace(mirror, secret=self._delivery.encrypted(mirror.url, token))

        return await self._change(by, name, edit)

    async def overwrite(self, by: Credential, name: str, ids: Sequence[str]) -> Outcome | None:
        """Lets the mirror discard the foreign values of these conflicts."""
        return await self._change(by, name, lambda mirror: _with_permits(mirror, ids))

    async def retry(self, by: Credential, name: str) -> Outcome | None:
        """Makes the mirror try at once whatever has failed. Any change of its record does that on
        all nodes, so this writes a permit that matches no conflict."""
        request = RETRY_PREFIX + secrets.token_hex(5)

        def edit(mirror: Hook) -> Hook:
            permits = tuple(each for each in mirror.overwrite if not each.startswith(RETRY_PREFIX))
            return _with_permits(replace(mirror, overwrite=permits), [request])

        return await self._change(by, name, edit)

    async def resume(self, by: Credential, name: str) -> Outcome | None:
        """Resumes the repositories that a restore has paused. A mirror that is paused as a whole
        starts over, because its cursors may count versions that have been reused."""
        restores = [each.restore for each in (await self.state(by, name)).problems if each.restore]

        def edit(mirror: Hook) -> Hook:
            self._check_usable(mirror)
            if mirror.armed == self._delivery.arming(mirror.since):
                return _with_permits(mirror, restores)
            if self._peers.clock.bounds().doubt_ms > START_DOUBT_MS_MAX:
                raise ReadUnavailable(
                    f"{UNDECIDED}, so the mirror was not resumed: try again, or use another node"
                )
            return self._armed(replace(mirror, overwrite=()), mirror.since)

        return await self._change(by, name, edit)

    async def remove(self, by: Credential, name: str) -> Outcome:
        return await self._hooks.remove(by, name, mirror=True)

    async def states(
        self, by: Credential, repository: str = "", after: str = "", limit: int = PAGE
    ) -> MirrorStates:
        """Returns a page of the mirrors that the caller may see, or all of those that cover
        ``repository``."""
        found, following = await self._hooks.visible(by, repository, after, limit, mirrors=True)
        states = MirrorStates()
        states.next = following
        for batch in batched(found, PAGE, strict=False):
            states += await self._states(batch)
        return states

    def overview(self, limit: int) -> list[MirrorState]:
        """Returns some mirrors for a cluster admin, beginning with those that are behind on this
        node. It contacts no peer, so the state of the others is unknown."""
        access = self._access.state
        busy = (backlog.name for backlog in self._sender.backlogs if backlog.waiting)
        names = [*islice(busy, limit), *islice(access.names(Term.KIND, "hook"), limit)]
        hooks = {name: access.hook(name) for name in names}
        mirrors = [
            (name, hook)
            for name, hook in hooks.items()
            if hook and hook.is_mirror and not hook.ended
        ]
        own = self._sender.known_mirror_reports(_ids(mirrors))
        return self._described(mirrors, MirrorReports(own, is_complete=False))

    async def state(self, by: Credential, name: str) -> MirrorState:
        _, record, shown = await self._hooks.find(by, name, mirror=True)
        (state,) = await self._states([(record, shown)])
        return state

    async def _states(self, mirrors: Sequence[Named]) -> list[MirrorState]:
        """A mirror that has nothing to send is current only if a comparison then confirms it."""
        pages = await self._sender.mirror_pages(_ids(mirrors))
        states = dict(zip(_ids(mirrors), self._from_pages(mirrors, pages), strict=True))
        if not self._are_enough(pages):
            return list(states.values())

        def among(*wanted: State) -> list[Named]:
            return [each for each in mirrors if states[id_of(*each)].state in wanted]

        idle = among("current", "unknown")
        comparing = self._sender.senders
        give_up_at = self._peers.clock.now() + comparisons.WAIT_S
        is_begun = False
        while idle:
            pages = await self._sender.mirror_pages(_ids(idle), compare=not is_begun)
            # Each repository is compared by one node, so all of them must have answered.
            is_heard = comparing <= pages.keys()
            found = self._from_pages(idle, pages, is_heard=is_heard)
            states.update(zip(_ids(idle), found, strict=True))
            is_begun |= is_heard
            idle = among("unknown")
            if self._peers.clock.now() >= give_up_at:
                break
            await asyncio.sleep(POLL_S if idle else 0)
        return list(states.values())

    def _from_pages(
        self,
        mirrors: Sequence[Named],
        pages: Mapping[NodeId, HookCursorPage],
        *,
        is_heard: bool = True,
    ) -> list[MirrorState]:
        reports = MirrorReports(
            (report for page in pages.values() for report in page.mirrors or ()),
            is_complete=is_heard and self._are_enough(pages),
            undecided={hook for page in pages.values() for hook in page.undecided or ()},
        )
        return self._described(mirrors, reports)

    def _are_enough(self, pages: Mapping[NodeId, HookCursorPage]) -> bool:
        """A push is on a majority of its voters, so one of three nodes may be missing."""
        nodes = len(self._peers.others) + 1
        return nodes - len(pages) < min(2, nodes)

    def _described(self, mirrors: Sequence[Named], reports: MirrorReports) -> list[MirrorState]:
        access = self._access.state
        return [
            reports.state(access, name, shown, self._delivery.hold(name, shown), self._access.now)
            for name, shown in mirrors
        ]

    async def _change(
        self, by: Credential, name: str, edit: Callable[[Hook], Hook]
    ) -> Outcome | None:
        return await self._hooks.change(by, name, lambda mirror, _: edit(mirror), mirror=True)

    def _armed(self, mirror: Hook, earlier_ms: int) -> Hook:
        """A first copy sends every ref, so unlike a webhook, a mirror need not start early."""
        since = max(self._peers.clock.bounds().best_ms, earlier_ms + 1)
        return replace(mirror, since=since, armed=self._delivery.arming(since))

    def _check_usable(self, mirror: Hook) -> None:
        if awaits_takeover(self._access.state.lists):
            raise RecordRefused(held_back("mirrors send nothing"))
        self._check_listed(mirror)

    def _check_listed(self, mirror: Hook) -> None:
        if refusal := self._delivery.unlisted(mirror):
            raise RecordRefused(str(refusal))

    async def _probe(
        self, by: Credential, name: str, mirror: Hook, token: str, repositories: Sequence[str]
    ) -> list[MirrorFailed]:
        """Asks the targets of these repositories whether the token may push, and returns the
        failures."""
        lists = self._access.state.lists
        urls = (url_for(mirror, lists.name_of(lists.id_of(each))) for each in repositories)

        async def ask(url: str) -> MirrorFailed | None:
            try:
                await self._delivery.probe(Remote(name, url, token, mirror.user))
            except MirrorFailed as failure:
                if failure.cause is not Cause.TOKEN_REFUSED:
                    return failure
                advice = "create one there that may push"
                if not mirror.user:
                    advice += "; if the host needs a user name too, put it in the URL as USER@HOST"
                return MirrorFailed(failure.cause, f"the target {url} refuses the token: {advice}")
            return None

        with self._hooks.testing(await self._access.require(by, Right.ADMIN, SELF)):
            return list(filter(None, await asyncio.gather(*map(ask, urls))))

    def _samples(self, mirror: Hook) -> list[str]:
        """Returns a few of the repositories that the mirror covers."""
        found = _named(mirror)
        for pattern in mirror.repos:
            if pattern.endswith("*"):
                prefix = pattern.removesuffix("*")
                names = (name for name, _ in self._catalog.names(prefix, SAMPLES_MAX))
                found += (name for name in names if name.startswith(prefix))
        return [name for name in found if not name.startswith(f"{SYSTEM}/")][:SAMPLES_MAX]


def _ids(mirrors: Sequence[Named]) -> list[str]:
    return [id_of(*each) for each in mirrors]


def _with_permits(mirror: Hook, ids: Sequence[str]) -> Hook:
    permits = tuple(dict.fromkeys((*mirror.overwrite, *ids)))
    return replace(mirror, overwrite=permits[-OVERWRITES_MAX:])


def _named(mirror: Hook) -> list[str]:
    """Returns the repositories that the mirror lists by name."""
    return [each for each in mirror.repos if "/" in check_pattern(each)]
