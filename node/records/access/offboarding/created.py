"""The effects of a departure on the credentials and hooks that the account has created for others.

These stop with their maker (``rules.allowed_by``, ``hook_rights.py``). A *derived* credential was
created with such a token. It has another maker, so it survives until it is revoked.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import islice

from node.protocol.model.ids import RepoId
from node.records.access.credentials.makers import (
    Made,
    handed_over,
    made_with,
    parents_of,
    without_parents,
)
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.hooks import hook_rights
from node.records.access.hooks.hooks import OPERATOR, Hook, short_name
from node.records.access.offboarding.credentials import Held, TrashSearch
from node.records.access.offboarding.effects import Effect, Patch
from node.records.access.offboarding.lineage import CREDENTIALS, Child, Lineage
from node.records.access.records import Job
from node.records.access.rules import RIGHTS, Right, allowed_by, rights
from node.records.access.state import AccessState
from node.records.access.terms import maker_of

TOKENS_MAX = 100
"""The number of a repository's tokens that ``weakened`` examines."""


@dataclass(frozen=True, slots=True)
class Created:
    """Describes what the account or group ``name`` has created."""

    access: AccessState
    after: AccessState
    """The records after the departure."""
    name: str
    now: datetime
    removing: bool
    trash: TrashSearch
    caller: str
    """The credential that asks. Its user has it in hand, so it does not count as derived."""
    successor: str
    successor_right: Callable[[str], Right]
    """The successor's right on a repository or an owner, after the handover."""

    def credential(self, held: Held) -> list[Effect]:
        """Lists the derived credentials first. They are found only through the token that has
        created them, so they must be revoked before it."""
        if held.holder == self.name:
            return []
        derived = list(self._derived(Child(*held)))
        if self._has_ended(held) and not derived:
            return []

        effect = Child(*held).revocable(f"which {self.name} created")
        if self._has_lapsed(held):
            return [replace(effect, text=f"{effect.text}; it has stopped already")]
        _, field, noun = CREDENTIALS[type(held.credential)]
        heir = {"by": handed_over(held.credential.by, self.name, self.successor)}
        is_live = held.trashed is None
        obstacle = ""
        if is_live and "/" in held.holder:
            obstacle = self._obstacle(held.holder, RIGHTS[held.credential.may])
        effect = replace(
            effect,
            handover={held.trashed or held.holder: {field: {held.label: heir}}},
            needs_choice=is_live,
            exposure=f"{self.name} may still use the {noun} {held.label} of {held.holder}",
            obstacle=obstacle,
        )
        return [*derived, effect]

    def rotated(self, child: Child) -> list[Effect]:
        """Describes what has the account only among its earlier parents, such as a token that it
        has issued and that was rotated since. The account may have rotated it itself."""
        names = self.access.names_of(self.name)
        if child.record == self.name or parents_of(child.origin)[0].holder in names:
            return []
        if not isinstance(child.value, Token | Key | Job):
            return []
        derived = list(self._derived(child))
        if child.has_ended(self.now) and not derived:
            return []
        origin = without_parents(child.origin, lambda parent: parent.holder in names)
        effect = replace(
            child.revocable(f"which derives from a credential that {self.name} created"),
            fate="survives",
            handover=child.patch({"by": origin}),
            needs_choice=not child.trashed,
            exposure=f"{self.name} may still use {child.title}",
        )
        if child.place == self.caller:
            text = f"{child.title}, because you are signed in with it"
            return [replace(effect, text=text, command="", revocation=None, is_kept=True)]
        return [*derived, effect]

    def _derived(self, root: Child) -> Iterator[Effect]:
        """Yields what was created with a token, directly or not, with the last generation first."""
        token = root.as_parent
        if token is None:
            return
        lineage = Lineage(self.access, self.trash)
        found = lineage.with_descendants(
            lineage.children(*token),
            lambda child: child.record != self.name,
            {root.place, self.caller},
        )
        for child, _ in filter(None, found):
            if not child.has_ended(self.now):
                effect = child.revocable(f"which derives from {root.title}")
                yield replace(effect, fate="survives")

    def _has_ended(self, held: Held) -> bool:
        return not isinstance(held.credential, Job) and held.credential.ended(self.now)

    def _has_lapsed(self, held: Held) -> bool:
        """Whether a repository's credential has stopped with its maker's role.
        A handover would let it work again."""
        if held.trashed or "/" not in held.holder or not self._is_enabled:
            return False
        right, _ = allowed_by(self.access, held.holder, held.credential)
        return right is Right.NONE

    @property
    def _is_enabled(self) -> bool:
        user = self.access.user(self.name)
        return user is not None and not user.disabled

    def _obstacle(self, record: str, needed: Right) -> str:
        if not self.successor or self.successor_right(record) >= needed:
            return ""
        return f"{self.successor} needs the role {needed} in {record}"

    # ------------------------------------------------------------ hooks

    def hook(self, name: str, hook: Hook) -> Effect:
        short = short_name(name)
        names = self.access.names_of(self.name)
        own = {f"{each}/*" for each in names}
        stopped = own.intersection(hook.repos).union(
            hook_rights.stopped(self.after, hook, self.now)
        )
        patterns = ", ".join(sorted(stopped) or hook.repos) or "deleted repositories"
        text = f"the {hook.noun} {short} to {hook.shown_url}, for {patterns}"
        is_maker = hook.by in names
        serves_others = not (hook.repos and own.issuperset(hook.repos))
        if is_maker:
            text += f", which {self.name} created"
        surviving = [each for each in hook.repos if each not in stopped]
        if stopped and surviving:
            text += f"; it survives for {', '.join(surviving)}"

        revocation: Patch | None = None
        if (is_maker and serves_others) or (self.removing and not serves_others):
            revocation = {name: None}

        handover: Patch | None = None
        if not self._hook_has_lapsed(hook):
            if serves_others and (is_maker or stopped - own):
                heir = handed_over(hook.origin, self.name, self.successor)
                origin = made_with(heir, self.access.level)
                handover = {name: {"by": self.successor, "owned": True, "made_with": origin}}
        elif hook.is_mirror:
            text += "; it has stopped already"
        else:
            text += f"; only gitquorum hook adopt {short} resumes it"

        scopes = (each.removesuffix("/*") for each in hook.repos if handover and each not in own)
        obstacles = (self._obstacle(scope, Right.READ) for scope in scopes)
        command = "push-mirror" if hook.is_mirror else "hook"
        sent = "all code" if hook.is_mirror else "events"
        return Effect(
            fate="stops" if stopped or is_maker else "survives",
            kind="hook",
            record=name,
            name="",
            text=text,
            command=f"gitquorum {command} remove {short}" if revocation else "",
            revocation=revocation,
            handover=handover,
            needs_choice=bool(is_maker and handover and hook.repos),
            exposure=(
                f"the {hook.noun} {short} keeps sending {sent} to {hook.shown_url}, "
                f"which {self.access.present_owner(hook.by)} chose"
            ),
            obstacle=next(filter(None, obstacles), ""),
        )

    def _hook_has_lapsed(self, hook: Hook) -> bool:
        """Whether the hook's creator has no role left on one of its patterns. A handover would
        resume its events, to a receiver which that account has chosen."""
        access = self.access
        creator = access.present_owner(hook.by)
        user = access.user(creator)
        if creator == OPERATOR or (hook.owned and (user is None or user.disabled)):
            return False
        return not all(
            any(rights(access, creator, RepoId(each.removesuffix("/*")))) for each in hook.repos
        )


def weakened(
    before: AccessState, after: AccessState, repository: str, now: datetime
) -> Iterator[Effect]:
    """Yields the credentials of a repository that allow less after a change of roles."""
    settings = after.named(repository)
    tokens = islice(settings.tokens.items(), TOKENS_MAX)
    held: dict[str, Made] = {**dict(tokens), **settings.keys, **settings.jobs}
    for label, each in held.items():
        if not isinstance(each, Job) and each.ended(now):
            continue
        if allowed_by(after, repository, each)[0] < allowed_by(before, repository, each)[0]:
            kind, _, noun = CREDENTIALS[type(each)]
            maker = after.present_owner(maker_of(each))
            text = f"the {noun} {label} of {repository}, which {maker} created"
            yield Effect("stops", kind, repository, label, text)
