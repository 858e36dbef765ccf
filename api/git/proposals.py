"""Serves a push to a proposal, and shows the way there to a client that may only propose."""

import shlex
from collections.abc import Sequence
from typing import NamedTuple

from api.freshness import CONSISTENCY_HEADER
from api.outpost_routing import region_of
from node.common.ports.errors import EditRefused, NodeError, QuotaExceeded
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import RefName, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.proposal_refs import FOR_PREFIX
from node.protocol.model.register import Register
from node.records.access.rules import AccessRefused, Credential, Proposing, Right, Ruling
from node.records.pulls.errors import PullAbsent
from node.service.facade import Service
from node.service.pulls.writes import Caller
from node.service.workers.links import Links
from node.service.write.command import Command, PushRequest

_HEADS = "refs/heads/"
_UNCHANGED = Outcome(OutcomeKind.COMMITTED, TxnId(""), sent=False)


class Proposed(NamedTuple):
    outcome: Outcome
    hint: str = ""


async def propose(service: Service, push: PushRequest, by: Credential, site_url: str) -> Proposed:
    """``site_url`` is empty if the cluster serves no pages. Raises what a push raises."""
    if region := region_of(push.name):
        return Proposed(
            _refused(push.commands, f"the outpost {region} takes no proposals"),
            "Push a branch instead, or send this push to the home region, over HTTP or SSH:\n"
            f"  git -c 'http.extraHeader={CONSISTENCY_HEADER}: linearizable' push …\n"
            "  git push --receive-pack='git-receive-pack --home' …",
        )
    try:
        written = await service.pulls.proposals.push(Caller(push.name, by), push)
    except (EditRefused, PullAbsent, QuotaExceeded) as error:
        return Proposed(_refused(push.commands, str(error)))
    except AccessRefused as error:
        if error.decision.answer is not Ruling.FORBIDDEN:
            raise
        return Proposed(_refused(push.commands, str(error)))

    if isinstance(written, Outcome):
        return Proposed(written)
    outcome = written.outcome or _UNCHANGED
    if outcome.kind is not OutcomeKind.COMMITTED:
        return Proposed(outcome)
    pull = written.value.pull
    verb = "Updated" if pull.updated_ms > pull.created_ms else "Opened"
    said = f"{verb} pull request #{pull.number}"
    if written.outcome is None:
        said = f"Pull request #{pull.number} already has this commit"
    if not site_url:
        return Proposed(outcome, f"{said}.")
    links = Links(str(service.access.state.lists.named(written.register)), root=site_url)
    return Proposed(outcome, f"{said}:\n  {links.pull(pull.number)}")


def instead_of_push(
    service: Service,
    name: RepositoryName,
    by: Credential,
    commands: Sequence[Command],
    error: NodeError,
) -> Proposed | None:
    """Turns the refusal of a client that may only propose into a report, with the command that
    works."""
    if not (isinstance(error, AccessRefused) and error.decision.answer is Ruling.FORBIDDEN):
        return None
    access = service.access
    may_propose = access.allows(by, Right.PROPOSE, Proposing(name.key))
    if not may_propose or access.allows(by, Right.WRITE, name.key):
        return None
    outcome = _refused(commands, str(error))
    proposed = [each for each in commands if each.ref.startswith(FOR_PREFIX) and not each.deletes]
    if proposed:
        return Proposed(outcome, _advice_for_one(proposed[0]))
    register = service.reads.peek(name)
    branches = [each for each in commands if each.ref.startswith(_HEADS) and not each.deletes]
    if not (branches and register and register.head in register.refs):
        return Proposed(outcome)
    return Proposed(outcome, _advice(register, branches[0]))


def _advice(register: Register, refused: Command) -> str:
    """A branch that exists becomes the base, and a new one the topic."""
    branch = refused.ref.removeprefix(_HEADS)
    if refused.ref in register.refs:
        path = f"{branch}/change-{refused.new[:7]}"
    else:
        path = f"{register.head.removeprefix(_HEADS)}/{branch}"
    refspec = shlex.quote(f"{refused.new[:12]}:{FOR_PREFIX}{path}")
    return f"To propose these commits in a pull request, run:\n  git push origin {refspec}"


def _advice_for_one(refused: Command) -> str:
    """With ``push.followTags``, git adds refs that the user has not named."""
    refspec = shlex.quote(f"{refused.new[:12]}:{refused.ref}")
    return f"A proposal needs a push of its own:\n  git push --no-follow-tags origin {refspec}"


def _refused(commands: Sequence[Command], reason: str) -> Outcome:
    rejections = tuple((RefName(each.ref), reason) for each in commands)
    return Outcome(OutcomeKind.REJECTED, TxnId(""), rejections=rejections, sent=False)
