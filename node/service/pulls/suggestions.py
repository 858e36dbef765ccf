"""Applies suggestions to a pull request's branch, in one commit that credits their authors.

That is a push by whoever applies them, and the history shows it like any other. So that person's
approval no longer counts, and neither does an earlier approval of the former result.

The same write resolves the threads, and a resolved thread's suggestions are refused. A suggestion
that only adds lines leaves its own lines unchanged, and could otherwise be applied twice.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.records.access.rules import Right
from node.records.pulls import people
from node.records.pulls.commits import CommitOptions
from node.records.pulls.edits import Edited, check_open
from node.records.pulls.records import Comment, Pull, Resolution
from node.records.pulls.suggestions import APPLIED_MAX, Choice, Chosen, lines_of
from node.service.access.authorizer import Access
from node.service.pulls.merging import Merges, Move
from node.service.pulls.reads import PullReader, head_tip
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written


@dataclass(frozen=True, slots=True)
class Suggestions:
    reader: PullReader
    writer: PullWriter
    merges: Merges
    access: Access

    async def apply(
        self, caller: Caller, number: int, choices: Sequence[Choice]
    ) -> Written[Edited]:
        """Applies all of them or none. Raises ``NodeError``."""
        if not 0 < len(choices) <= APPLIED_MAX:
            raise EditRefused(f"select 1 to {APPLIED_MAX} suggestions")

        async def once(attempt: Attempt) -> Written[Edited] | None:
            register = attempt.register
            stored = await self.writer.read(attempt, number)
            await self.writer.require_pusher(attempt, stored.pull)
            await self.writer.take_branch(attempt, stored.pull.head_ref)
            pull = await self.reader.with_pushers(register, stored.pull)
            check_open(pull, "its suggestions cannot be applied")
            if head_tip(register, pull) is None:
                raise EditRefused(f"{pull.head} was deleted")

            ids = {each.comment for each in choices}
            found = await self.reader.store.comments(register, stored, ids)
            comments = {each.id: each for each in found}
            chosen = [_chosen(pull, comments.get(each.comment), each.digest) for each in choices]
            options = self._commit_options(attempt.login, found)
            applied = await attempt.commits.apply(
                register, pull.base_oid, pull.head_oid, chosen, options
            )

            edited = Edited(pull)
            edited.change(head_oid=Oid(applied.commit))
            for comment in found:
                resolution = Resolution(comment.thread, True, attempt.login)
                edited.set_resolution(comment.thread, resolution)
            move = Move(pull.head_ref, pull.head_oid, applied)
            return await self.merges.push(attempt, stored, edited, move)

        return await self.writer.run(caller, Right.READ, once)

    def _commit_options(self, login: str, comments: Sequence[Comment]) -> CommitOptions:
        authors = (people.present(self.access.state, each.author) for each in comments)
        others = [self.merges.identity(each) for each in dict.fromkeys(authors) if each != login]
        trailers = "\n".join(f"Co-authored-by: {each.name} <{each.email}>" for each in others)
        what = "a suggestion" if len(comments) == 1 else f"{len(comments)} suggestions"
        committer = self.merges.identity(login)
        return CommitOptions("squash", committer, committer, f"Apply {what} from review", trailers)


def _chosen(pull: Pull, comment: Comment | None, digest: str) -> Chosen:
    if comment is None:
        raise EditRefused("the comment with the suggestion was deleted")
    if comment.anchor is None or lines_of(comment.anchor) is None:
        raise EditRefused("a suggestion must be on lines that the branch has")
    resolution = pull.resolution(comment.thread)
    if resolution and resolution.is_resolved:
        raise EditRefused(
            f"the thread on {comment.anchor.path} is resolved, and its suggestion may have been "
            "applied already: to apply it, unresolve the thread"
        )
    return Chosen(comment.anchor, comment.body, digest)
