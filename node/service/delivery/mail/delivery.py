"""Sends the mails about one repository's pull requests.

Who is told is decided when the history is read. The rights, the address, the person's choices and
the texts are read again before each attempt.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

import structlog

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.reads import Reader
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import ReadUnavailable
from node.common.ports.mail import POSTPONED, REJECTED
from node.common.ports.reception import Reception
from node.protocol.messages import HookCursor
from node.protocol.model.change import Change
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.records.access.hooks.hooks import Hook
from node.records.access.mail import address_for, unsubscribe_url
from node.records.catalog.repository_edits import DAY_MS
from node.records.pulls import attention, muting, people
from node.records.pulls.records import Pull
from node.service.delivery import outboxes
from node.service.delivery.backlog import Waiting
from node.service.delivery.delivery import AccessRecords, Superseded
from node.service.delivery.events import EventHistory
from node.service.delivery.mail import progress
from node.service.delivery.mail.content import Place, composed
from node.service.delivery.mail.hook import has_pulls, mail_hook
from node.service.delivery.mail.mailer import Mailer
from node.service.delivery.mail.news import PullNews, Told, WaitingMail
from node.service.delivery.outbox import Entry, Outbox, RequestQueue
from node.service.delivery.outboxes import NOTHING, DeliveryResult, Outboxes, Unfinished, send_due
from node.service.delivery.request_bodies import PullRecords
from node.service.delivery.request_events import RequestEvent, RequestHistory

KEPT_MS = 5 * DAY_MS
"""How long a mail is tried, as by most mail servers. This also bounds what is repeated if all nodes
lose their cursors."""

log = structlog.get_logger()


class MailDelivery:
    """Builds and sends the mails of one node."""

    _pulls: PullRecords
    _news: PullNews
    """The runtime sets both before any delivery."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        access: AccessRecords,
        mailer: Mailer,
    ) -> None:
        self.results = Counter({"ok": 0, "failed": 0, "dropped": 0})
        self._env = env
        self._journal = storage.journal
        self._replicas = replicas
        self._access = access
        self._mailer = mailer
        self._reader = Reader(env, cluster)
        self._outboxes = Outboxes()

    def subscribe_to_pulls(self, pulls: PullRecords, news: PullNews) -> None:
        self._pulls = pulls
        self._news = news

    async def deliver(
        self, hook: Hook, cursor: HookCursor, version: int, waiting: Waiting
    ) -> DeliveryResult | Unfinished | None:
        """Sends the mails up to ``version``. Returns ``None`` if the repository is in the trash, so
        that they are sent if it comes back. The caller must have refreshed the access records.

        Raises:
            Superseded, NodeError: the delivery must be repeated.
        """
        repository = cursor.repository
        if not self._access.state.lists.is_live(repository):
            return None
        past = EventHistory(self._journal, repository)
        outbox = self._outboxes.get(waiting)
        if outbox is None:
            since_ms = max(hook.since, self._oldest_ms())
            start = progress.done_up_to(cursor) or await past.version_at(since_ms, version)
            if start >= version:
                return DeliveryResult(NOTHING, version)
            outbox = Outbox(start, hook)

        register = await self._newest(repository)
        if register.deleted_at_version > outbox.start:
            outbox = Outbox(register.deleted_at_version, hook)
        if not has_pulls(register):
            return DeliveryResult(NOTHING, version)
        self._outboxes.keep(waiting, outbox)
        outbox.end = max(outbox.end, version)
        await self._fill(outbox, past, register, cursor)

        send = partial(self._send, hook, register, cursor)
        due = outbox.due(register.head, self._env.clock.now(), outboxes.TURN_EVENTS_MAX)
        result = await send_due(outbox, due, register.head, self._env.clock.now, send)
        if isinstance(result, Unfinished):
            return result._replace(progress=progress.progress_of(outbox, cursor))
        return result

    async def _fill(
        self, outbox: Outbox, past: EventHistory, register: Register, cursor: HookCursor
    ) -> None:
        async def add(change: Change, events: Sequence[RequestEvent]) -> None:
            try:
                mails = await self._mails_of(register, change, events)
            except BaseException:
                # The next attempt must read this change again.
                outbox.requests = RequestHistory(outbox.hook, change.base.version)
                raise
            for mail in mails:
                if not progress.is_done(self._access.state, cursor, mail):
                    outbox.append(mail.queue, mail)

        await self._outboxes.add_requests(outbox, past, register, self._pulls, add)

    async def _mails_of(
        self, register: Register, change: Change, events: Sequence[RequestEvent]
    ) -> list[WaitingMail]:
        if all(request.at_ms < self._oldest_ms() for request in change.requests):
            return []
        found = await self._news.of_change(register, change, events)
        self._require_rights()
        version = change.position.version
        return [mail for each in found for mail in self._addressed(register, each, version)]

    def _addressed(self, register: Register, told: Told, version: int) -> list[WaitingMail]:
        repository = register.repository
        reached = attention.told(self._access.state, repository, told.pull, told.notices)
        return [
            WaitingMail(account, notice, told.news, version)
            for account, notice in reached.items()
            if self._address(repository, told.pull, account)
        ]

    async def _send(
        self, hook: Hook, register: Register, cursor: HookCursor, entry: Entry
    ) -> Reception:
        """Reads the texts with a majority, so that none is sent after its deletion."""
        assert isinstance(entry, RequestQueue)
        waiting = entry.events[0]
        assert isinstance(waiting, WaitingMail)
        if progress.is_done(self._access.state, cursor, waiting):  # another node has sent it
            return NOTHING
        repository = register.repository
        if waiting.news.at_ms < self._oldest_ms():
            return self._dropped(repository, waiting, f"it has waited {KEPT_MS // DAY_MS} days")

        newest = await self._newest(repository)
        lists = self._access.state.lists
        is_deleted = newest.deleted_at_version != register.deleted_at_version
        if is_deleted or not lists.is_live(repository) or mail_hook(lists) != hook:
            raise Superseded
        pull, texts = await self._news.texts(newest, waiting.news.number, waiting.notice.id)
        self._require_rights()
        address = self._address(repository, pull, waiting.account)
        if address is None:
            return NOTHING
        mail = composed(waiting, pull, texts, self._place(newest, pull, waiting, address))
        if mail is None:
            return NOTHING

        reception = await self._mailer.send(mail)
        if reception.status == REJECTED:
            return self._dropped(repository, waiting, reception.summary)
        self.results["ok" if reception.ok else "failed"] += 1
        # Peers repeat the reason, and only this node may have a wrong password.
        where = str(self._env.config.me)
        if reception.status == POSTPONED:
            where += f", for the account {people.present(self._access.state, waiting.account)}"
        return replace(reception, summary=f"{where}: {reception.summary}")

    def _address(self, repository: RepoId, pull: Pull, account: str) -> str | None:
        """Returns where a mail about this pull request may go now."""
        access = self._access.state
        may_read = people.may_be_asked(access, account, repository)
        if not may_read or muting.has_muted(access, account, pull):
            return None
        return address_for(access, account)

    def _place(self, register: Register, pull: Pull, mail: WaitingMail, address: str) -> Place:
        config = self._env.config
        access = self._access.state
        name = access.lists.shown(register)
        if not config.pages:
            return Place(address, name, url="", unsubscribe_url="")
        unsubscribe = unsubscribe_url(
            people.present(access, mail.account),
            address,
            muting.key_of(pull),
            site_url=config.client_url,
            cluster=config.cluster,
            node=config.me,
            now_s=self._env.clock.wall_ms() // 1000,
            sign=self._env.signer.sign,
        )
        url = f"{config.client_url}/{name}/pull/{pull.number}"
        return Place(address, name, url, unsubscribe)

    def _dropped(self, repository: RepoId, mail: WaitingMail, reason: str) -> Reception:
        self.results["dropped"] += 1
        log.warning("mail dropped", account=mail.account, repository=repository, reason=reason)
        return NOTHING

    async def _newest(self, repository: RepoId) -> Register:
        return await self._reader.linearizable(await self._replicas.get(repository))

    def _require_rights(self) -> None:
        if not self._access.known:
            raise ReadUnavailable("the current access rights are not known on this node")

    def _oldest_ms(self) -> int:
        """One fast clock must not drop mail."""
        return self._env.clock.bounds().earliest_ms - KEPT_MS
