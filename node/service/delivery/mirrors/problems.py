"""Describes what an update has left behind, and how to cure it. This module does no I/O."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from http import HTTPStatus

from node.common.ports.mirrors import Cause, MirrorFailed, RefWrite
from node.common.text.printable import printable
from node.protocol.messages import MirrorConflict
from node.protocol.model.ids import ZERO_OID, Digest
from node.protocol.model.register import Register
from node.service.delivery.mirrors.failures import FailedRef, Failures
from node.service.delivery.mirrors.plan import Permits, Plan

CONFLICTS_MAX = 100
"""The number of conflicts that are listed for one repository."""
REASONS_MAX = 3
"""The number of failed refs and files whose reasons are quoted for one repository."""

Problem = tuple[Cause, str]


@dataclass(frozen=True, slots=True)
class Problems:
    mirror: str
    repository: str
    register: Register
    failures: Failures

    def error(self, plan: Plan, permits: Permits, unsent: Collection[Digest]) -> MirrorFailed:
        """Describes conflicts, failures, missing large files and withheld refs.
        The first gives the cause."""
        conflicts = plan.conflicts
        problems = [self._of_conflicts(conflicts)] if conflicts else []
        failed = [*self._of_refs(), *self._of_files(unsent)][:REASONS_MAX]
        problems += failed
        if any(name not in self.register.files for name in unsent):
            text = (
                "some large files were not sent, because they were never uploaded here; "
                f"see: gitquorum lfs missing {self.repository}"
            )
            problems.append((Cause.FILES_MISSING, text))
        if plan.withheld:
            problems.append(self._of_withheld(plan.withheld))

        texts = [text for _, text in problems]
        if failed:
            texts.append(f"to try again now, run: gitquorum push-mirror retry {self.mirror}")
        error = MirrorFailed(
            problems[0][0],
            "; ".join(texts),
            conflicts=[
                MirrorConflict(permits.id_of(each), printable(each.ref), each.lease)
                for each in conflicts[:CONFLICTS_MAX]
            ],
        )
        error.concerns_repository = True
        return error

    def _of_conflicts(self, conflicts: Sequence[RefWrite]) -> Problem:
        first = conflicts[0]
        refs = _and_more(printable(first.ref), len(conflicts))
        if first.new == ZERO_OID:
            problem = f"only the target has {refs}: push it here"
        else:
            verb = "deleted" if first.lease == ZERO_OID else "changed"
            problem = f"somebody else has {verb} {refs} at the target: merge their change here"
        return Cause.CONFLICT, (
            f"{problem}, or discard it with: "
            f"gitquorum push-mirror overwrite {self.mirror} {self.repository}"
        )

    def _of_withheld(self, refs: Sequence[str]) -> Problem:
        return Cause.REFS_WITHHELD, (
            f"the mirror does not send {_and_more(min(refs), len(refs))}, "
            "which would hide a protected branch: rename or delete it here"
        )

    def _of_refs(self) -> Iterator[Problem]:
        """Names one ref for each kind of failure, and counts the others."""

        def rank(each: FailedRef) -> tuple[float, ...]:
            """The ref with the lowest rank says most about its kind of failure."""
            is_side_ref = each.write.ref != self.register.head
            is_untried = each.error is None
            may_share_error = not each.is_alone
            newest_first = -each.first_at
            return is_side_ref, is_untried, may_share_error, newest_first

        kinds = defaultdict[object, list[FailedRef]](list)
        for each in sorted(self.failures.refs.values(), key=rank):
            is_tag = each.write.ref.startswith("refs/tags/")
            is_deletion = each.write.new == ZERO_OID
            kind = each.error and (each.error.cause, each.error.status, is_tag, is_deletion)
            kinds[kind].append(each)
        for alike in kinds.values():
            yield self._of_ref(alike[0], _and_more(alike[0].write.ref, len(alike)))

    def _of_ref(self, failed: FailedRef, refs: str) -> Problem:
        error = failed.error
        if error is None:
            return Cause.REFS_REFUSED, f"history that the target has not accepted holds back {refs}"
        if error.file:
            return error.cause, f"{self._file(error.file)} holds back {refs}: {error}"
        if error.cause is not Cause.REFS_REFUSED:
            return error.cause, f"the push of {refs} has failed: {error}"
        what = f"to delete {refs}" if failed.write.new == ZERO_OID else refs
        return error.cause, f"the target refuses {what} ({error}): {self._advice(failed, error)}"

    def _advice(self, failed: FailedRef, error: MirrorFailed) -> str:
        if error.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            return "raise the size limit of the target or its proxy, or remove the large commit"
        if failed.write.new == ZERO_OID and failed.write.ref.startswith("refs/heads/"):
            return (
                "if it is the default branch there, choose another one there, because a mirror "
                "cannot do that, and otherwise allow the deletion in its branch protection"
            )
        if failed.write.new == ZERO_OID:
            return "allow the deletion there"
        if failed.missing:
            return (
                "hosts such as GitLab require all large files, so upload those that "
                f"'gitquorum lfs missing {self.repository}' lists, or allow the push there"
            )
        return (
            "allow the push there, for example in its branch protection, "
            "or remove from the history what it objects to"
        )

    def _of_files(self, unsent: Collection[Digest]) -> Iterator[Problem]:
        stored = [name for name in unsent if name in self.register.files]
        for name in stored:
            if failed := self.failures.files.get(name):
                files = _and_more(self._file(name), len(stored))
                yield failed.error.cause, f"the target lacks {files}: {failed.error}"
                return

    def _file(self, name: Digest) -> str:
        failed = self.failures.files.get(name)
        return f"the large file {failed.path} ({name[:10]})" if failed else f"the large file {name}"


def _and_more(first: str, count: int) -> str:
    return first + (f" and {count - 1:,} more" if count > 1 else "")
