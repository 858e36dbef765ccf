"""Once a push's objects are validated, checks its refs against the repository's rules, and then
runs the operator's program.

``protection/protect.py`` evaluates the rules. git checks ancestry only for branches that this
client may not rewind, and statuses are read only for refs whose rules require them
(``metadata/required.py``).
"""

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from node.cluster.replica.replicas import Replicas
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.journal import Journal
from node.common.ports.objects import Quarantine
from node.common.tasks import offloaded
from node.config import Config
from node.config.capacity import Capacity
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName, RepoId
from node.protocol.model.names import TEMPORARY_PREFIXES, RepositoryName
from node.protocol.model.outpost_refs import conflict_ref, is_kept
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.records.access.protection.protect import (
    Inherited,
    RequiredStatus,
    ReviewedMerge,
    has_branches,
    head_needs_review,
    inherited,
    is_being_restored,
    mentions_restore,
    present_base,
    refused,
    required_of_head,
    requires_pull_requests,
)
from node.records.access.rules import (
    CLUSTER,
    AccessRefused,
    Credential,
    Decision,
    Right,
    Ruling,
    Who,
    client_of,
    right_of,
)
from node.records.catalog.repositories import Outpost, Resolved
from node.service.access.authorizer import Access
from node.service.write.command import Refusals
from node.service.write.restores import is_from_backup
from node.service.write.revalidation import Revalidation

REWINDS_MAX = 64
"""The maximum number of refs in one push whose ancestry git checks, and of commits whose statuses
are read."""
_TOO_MANY = f"more than {REWINDS_MAX} protected refs in one push, push it again"

JUDGED_S = 30.0
"""How long a push may wait for a slot to run the ``pre_receive`` program."""


class StatusRequirement(NamedTuple):
    commit: Oid
    """The commit that a ref would point to. An annotated tag is peeled."""
    contexts: Sequence[RequiredStatus]


class StatusCheck(Protocol):
    async def unmet(self, home: RepoId, required: Mapping[RefName, StatusRequirement]) -> Refusals:
        """Returns the reason for each ref whose commit lacks a success.
        Raises ``ReadUnavailable`` and ``RepositoryAbsent``."""


class MergeCheck(Protocol):
    async def merges_of(
        self, home: RepoId, commits: Collection[Oid], quarantine: Quarantine
    ) -> Mapping[Oid, Sequence[ReviewedMerge]]:
        """Returns the merges that have brought each commit into their base. The caller must check
        that the base still has the result. Raises ``ReadUnavailable`` and ``RepositoryAbsent``."""


class ProtectionVerdict(NamedTuple):
    """The refs that the protection check has refused, and the state that it relied on."""

    refusals: Refusals
    grounds: object
    """The access records that the check relied on.
    They must be unchanged when the push reaches the front of the queue."""
    head: RefName | None
    """The default branch according to this node.
    The node may be behind, so the coordinator checks it again."""


class Protector:
    """Applies branch protection and ``pre_receive`` to this node's pushes."""

    def __init__(
        self,
        config: Config,
        journal: Journal,
        replicas: Replicas,
        access: Access,
        statuses: StatusCheck,
        merges: MergeCheck,
    ) -> None:
        self._open = config.access == "open"
        self._program = config.pre_receive
        pushes_max = config.pushes_max or Capacity.of(config).pushes
        self._judged = ConcurrencyLimiter(
            "pushes judged by pre_receive",
            at_once=pushes_max,
            at_once_each=pushes_max,
            waiting=config.writes_waiting_max,
            wait_s=JUDGED_S,
        )
        """The hook has its own limiter.
        Otherwise a slow hook would block access changes, which also need the pack limiter."""
        self._journal = journal
        self._replicas = replicas
        self._access = access
        self._statuses = statuses
        self._merges = merges

    def grounds(self, name: RepositoryName, who: Who) -> object:
        """See ``ProtectionVerdict.grounds``."""
        if self._open:
            return None
        access = self._access.state
        own = access.repository(name.key).protect
        owners = inherited(access, name.key)
        of_owner = (owners, right_of(access, who, owners.owner)) if owners.rules else None
        return (
            own,
            of_owner,
            right_of(access, who, name.key),
            access.groups_of(who.holder),
            who.refs,
        )

    async def judge(
        self,
        name: RepositoryName,
        who: Who,
        say: Callable[[str], None],
        updates: Sequence[RefUpdate],
        quarantine: Quarantine,
        revalidation: Revalidation,
        options: Sequence[bytes] = (),
        *,
        runs_program: bool = True,
        merged: RefName | None = None,
        is_restore: bool = False,
    ) -> ProtectionVerdict:
        """Applies the protection rules, then runs the hook with the push's ``options``, and passes
        its output to ``say``. If the rules refuse a ref, they are reloaded and applied again,
        because they may just have changed. For ``merged``, see ``protect.refused``.

        A restore's marker outlives a killed restore, so it lifts the owner's rules only for a push
        that ``is_restore``."""
        by_rules = partial(
            self._by_rules,
            name,
            who,
            updates,
            quarantine,
            revalidation,
            merged,
            is_restore=is_restore,
        )
        if self._open:
            judged = ProtectionVerdict({}, None, None)
        else:
            judged = await by_rules()
        if judged.refusals:
            if not await self._access.try_refresh(needed=True):
                reason = "this node cannot confirm the protection rules with its peers: push again"
                raise AccessRefused(Decision(Ruling.UNKNOWN, who, reason))
            register = (await self._replicas.get(name.key)).applied_register
            # The rules for HEAD cover more while this node knows no default branch.
            if register.head not in register.refs:
                await revalidation.moved()
            judged = await by_rules()
            _require_readable(inherited(self._access.state, name.key), who)

        if isinstance(name, Resolved) and name.outpost and name.outpost.policy == "manual":
            judged.refusals.update(await self._held(name.outpost, updates))

        left = [update for update in updates if update.ref not in judged.refusals]
        if all(update.deletes and update.ref.startswith(TEMPORARY_PREFIXES) for update in left):
            # Skip the hook: if it forbade deleting these refs, an import or restore could never
            # finish.
            return judged
        if runs_program:
            reason = await self.program_refusal(
                name, who, say, left, quarantine, revalidation, options
            )
            if reason:
                judged.refusals.update({update.ref: reason for update in left})
        return judged

    async def admit_head(self, name: RepositoryName, by: Credential) -> Who:
        """Raises ``AccessRefused`` unless the client may choose the default branch."""
        who = await self._access.require(by, Right.ADMIN, name.key)
        owners = inherited(self._access.state, name.key)
        if "HEAD" in owners.rules:
            await require_lift(self._access, by, owners, "change the default branch")
        return who

    async def admit_restored_metadata(
        self, name: RepositoryName, who: Who, revalidation: Revalidation
    ) -> None:
        """Saved statuses name their own reporters, so they could satisfy any rule. If the owner has
        rules, this raises ``AccessRefused`` unless the repository is being restored."""
        if not inherited(self._access.state, name.key).rules:
            return
        await revalidation.confirm()
        register = (await self._replicas.get(name.key)).applied_register
        if not (is_being_restored(register.refs) and await self._is_from_backup(register)):
            reason = (
                "the owner has rules, so only an unfinished gitquorum restore may write saved "
                "statuses, releases and pull requests"
            )
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))

    async def _is_from_backup(self, register: Register) -> bool:
        return await is_from_backup(self._journal, register)

    def required_of_head(self, name: RepositoryName, who: Who) -> Sequence[RequiredStatus]:
        return required_of_head(self._access.state, who, name.key)

    def head_needs_review(self, name: RepositoryName, who: Who) -> bool:
        return not self._open and head_needs_review(self._access.state, who, name.key)

    async def refuses_head(
        self, name: RepositoryName, head: RefName, required: StatusRequirement
    ) -> str:
        """Returns why the branch lacks the statuses of a default branch, or an empty string."""
        refusals = await self._statuses.unmet(name.key, {head: required})
        return refusals.get(head, "")

    async def _held(self, outpost: Outpost, updates: Sequence[RefUpdate]) -> Refusals:
        refs = (await self._replicas.get(outpost.id)).applied_register.refs
        region = outpost.region
        held = {
            each.ref: conflict_ref(region, each.ref, each.old)
            for each in updates
            if is_kept(refs, region, each.ref, each.old)
        }
        return {
            ref: f"it conflicts with home: merge or delete {kept}; see gitquorum repo conflicts"
            for ref, kept in held.items()
        }

    async def _by_rules(
        self,
        name: RepositoryName,
        who: Who,
        updates: Sequence[RefUpdate],
        quarantine: Quarantine,
        revalidation: Revalidation,
        merged: RefName | None,
        *,
        is_restore: bool,
    ) -> ProtectionVerdict:
        register = (await self._replicas.get(name.key)).applied_register
        # The first branches need no review, and a copy that lags may only seem to have none.
        if not has_branches(register.refs) and requires_pull_requests(self._access.state, name.key):
            await revalidation.moved(needed=True)
            if revalidation.lag_note:
                reason = "this node cannot confirm that the repository is empty: push again"
                raise AccessRefused(Decision(Ruling.UNKNOWN, who, reason))
            register = (await self._replicas.get(name.key)).applied_register
        owner_rules = inherited(self._access.state, name.key).rules
        may_be_exempt = is_restore and owner_rules and mentions_restore(updates, register.refs)
        if may_be_exempt:  # A copy that lags may have missed the end of the restore.
            await revalidation.confirm()
            register = (await self._replicas.get(name.key)).applied_register
        from_backup = bool(may_be_exempt) and await self._is_from_backup(register)
        head = register.head
        grounds = self.grounds(name, who)
        judge = partial(
            refused,
            access=self._access.state,
            who=who,
            repository=name.key,
            head=head,
            updates=updates,
            refs=register.refs,
            from_backup=from_backup,
            merged=merged,
        )
        # The time to match patterns grows with the length of the names.
        characters = "".join(update.ref for update in updates)
        found, if_rewound, contexts = await offloaded(characters, judge)
        if found and requires_pull_requests(self._access.state, name.key):
            barred = [update for update in updates if update.ref in found]
            merges = await self._reviewed_merges(name, barred, quarantine)
            if merges:
                judge = partial(judge, merges=merges)
                found, if_rewound, contexts = await offloaded(characters, judge)

        doubtful = [update for update in updates if update.ref in if_rewound]
        for update in doubtful[:REWINDS_MAX]:
            descends = await quarantine.descends(update.old, update.new)
            if descends is None and await revalidation.recover_from("missing necessary objects"):
                descends = await quarantine.descends(update.old, update.new)
            if not descends:
                stale = Reason.REF_MOVED.sentence(note=revalidation.lag_note)
                found[update.ref] = stale if descends is None else if_rewound[update.ref]
        found |= {update.ref: _TOO_MANY for update in doubtful[REWINDS_MAX:]}

        if contexts:
            gated = [each for each in updates if each.ref in contexts and each.ref not in found]
            found |= await self._by_statuses(name, gated, contexts)
        return ProtectionVerdict(found, grounds, head)

    async def _reviewed_merges(
        self, name: RepositoryName, updates: Sequence[RefUpdate], quarantine: Quarantine
    ) -> dict[Oid, list[ReviewedMerge]]:
        """Finds the reviewed merges that have brought the commits of the new branches."""
        created = [
            update.new
            for update in updates
            if update.old == ZERO_OID and update.ref.startswith("refs/heads/")
        ]
        if not created:
            return {}
        access = self._access.state
        home = access.lists.home_id(name.key)
        found = await self._merges.merges_of(home, set(created[:REWINDS_MAX]), quarantine)
        register = (await self._replicas.get(name.key)).applied_register
        kept: dict[Oid, list[ReviewedMerge]] = {}
        for commit, merges in found.items():
            for merge in merges:
                base = present_base(access, name.key, register.head, register.refs, merge.base)
                tip = register.refs.get(base)
                if tip and await quarantine.descends(merge.result, tip.oid):
                    kept.setdefault(commit, []).append(merge._replace(base=base))
        return kept

    async def _by_statuses(
        self,
        name: RepositoryName,
        updates: Sequence[RefUpdate],
        contexts: Mapping[RefName, Sequence[RequiredStatus]],
    ) -> Refusals:
        """Refuses the updates whose commits lack a status that ``contexts`` requires."""
        if not updates:
            return {}
        required = {
            update.ref: StatusRequirement(update.peeled or update.new, contexts[update.ref])
            for update in updates[:REWINDS_MAX]
        }
        home = self._access.state.lists.home_id(name.key)
        unmet = await self._statuses.unmet(home, required)
        return unmet | {update.ref: _TOO_MANY for update in updates[REWINDS_MAX:]}

    async def program_refusal(
        self,
        name: RepositoryName,
        who: Who,
        say: Callable[[str], None],
        updates: Sequence[RefUpdate],
        quarantine: Quarantine,
        revalidation: Revalidation,
        options: Sequence[bytes] = (),
    ) -> str:
        """Runs only the hook, if there is one. Returns why it refuses, or an empty string."""
        if not self._program:
            return ""
        # The program may base its decision on any ref.
        await revalidation.confirm()
        if not await self._here(name):
            return Reason.REPOSITORY_ABSENT.sentence()

        replica = await self._replicas.get(name.key)
        # The program reads refs from disk, so they must be written first (F2).
        await replica.write_out()
        account = who.name if who.holder == CLUSTER else who.holder
        environment = {
            "GITQUORUM_ACCOUNT": account,
            "GITQUORUM_REPOSITORY": self._access.state.lists.shown(replica.applied_register),
            **_option_variables(options),
        }
        async with self._judged.turn(name.key, client_of(who.name)):
            return await quarantine.run_pre_receive(self._program, updates, environment, say)

    async def _here(self, name: RepositoryName) -> bool:
        return (await self._replicas.get(name.key)).applied_register.exists


def _option_variables(options: Sequence[bytes]) -> dict[str, str]:
    """Returns the variables in which git's hook finds the push options. The parser has limited
    their number and size. As in git, an option loses one final newline, and ends at a NUL, which a
    variable cannot hold. All other bytes are kept."""
    variables = {"GIT_PUSH_OPTION_COUNT": str(len(options))}
    for number, option in enumerate(options):
        value = option.removesuffix(b"\n").partition(b"\0")[0]
        variables[f"GIT_PUSH_OPTION_{number}"] = os.fsdecode(value)
    return variables


async def require_lift(access: Access, by: Credential, owners: Inherited, action: str) -> None:
    """Reserves an action that would get around an owner's rules for those who could lift them.
    Raises ``AccessRefused``."""
    if not owners.rules:
        return
    decision = await access.decide(by, Right.ADMIN, owners.owner)
    if decision.answer is Ruling.FORBIDDEN:
        reason = (
            f"{owners.owner} has rules for all of its repositories, "
            f"so only its admins may {action}: ask one of them"
        )
        raise AccessRefused(decision._replace(reason=reason))
    if decision.answer is not Ruling.ALLOWED:
        raise AccessRefused(decision)
    _require_readable(owners, decision.who)


def _require_readable(owners: Inherited, who: Who) -> None:
    if owners.unreadable:
        reason = (
            f"this node cannot read the protection rules of {owners.owner}: try again, "
            "or ask another node"
        )
        raise AccessRefused(Decision(Ruling.UNKNOWN, who, reason))
