"""Prepares a merge commit."""

from node.service.workers.git import Git
from node.service.workers.objects import shapes
from node.service.workers.objects.builder import Builder
from node.service.workers.objects.calls import (
    Authored,
    Call,
    CallResult,
    NewMerge,
    Refused,
    decoded,
)
from node.service.workers.objects.checkout import check_changes
from node.service.workers.objects.lookup import merge_base, parse
from node.service.workers.objects.scratch import scratch


def merge(git: Git, call: Call) -> CallResult:
    """Merges ``call.rev`` into ``call.base``. Like GitHub, it never fast-forwards."""
    asked = decoded(call.body, NewMerge)
    builder = Builder(git, call.login, call.email)
    base = call.base_oid
    head = git.commit_id(call.oid, call.rev)
    fork = merge_base(git, base, head)
    if fork == head:
        return CallResult(status=204, oid=base)
    if not fork:
        raise Refused(f"No common ancestor between {call.base} and {call.rev}.", "conflict")

    if fork == base:
        tree = parse(git, [head])[0].one("tree")
        check_changes(git, base, tree)
    else:
        tree = _merged(git, call, builder, base, head)

    message = asked.commit_message or f"Merge {asked.head} into {asked.base}"
    made = builder.commit(tree, [base, head], Authored(message=message))
    shown = shapes.commit(call, made)
    return shapes.result_of(shown, status=201, oid=made.oid, pack=builder.pack())


def _merged(git: Git, call: Call, builder: Builder, base: str, head: str) -> str:
    with scratch(git, call.folder) as objects:
        merged = objects.merge(base, head)
        if merged.conflict:
            raise Refused(merged.conflict, "conflict")
        objects.check_changes(base, merged.tree)
        objects.collect(builder, merged.tree)
    return merged.tree
