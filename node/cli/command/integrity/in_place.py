"""Recovers one repository within its cluster, and describes what that keeps and loses."""

import time
from collections.abc import Iterator

from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import repository_name
from node.cli.client.rest import request
from node.cli.command.output import Output
from node.common.answers.recovery import Recovered
from node.common.text.wording import counted

POLL_S = 1.0
REQUEST_S = 300.0
COPY_S = 3600.0


def recovered(url: str, name: str, output: Output, *, accept_loss: bool, by_id: bool) -> Recovered:
    """Recovers a repository from the copy on the node at ``url``, and returns that node's final
    report."""
    body = {"repo_id": str(repository_name(name)), "accept_loss": accept_loss} | (
        {"by_id": True} if by_id else {}
    )
    shown = f"--id {name}" if by_id else name

    def step() -> Recovered:
        answer = request(url, "POST", "/-/recover", body=body, timeout_s=REQUEST_S)
        return answer.require(f"cannot recover {shown}", Recovered)

    report = step()
    give_up_at = time.monotonic() + COPY_S
    if report["state"] == "copying":
        output.progress(f"copying {report['reference']} between nodes")
    while report["state"] == "copying":
        if time.monotonic() > give_up_at:
            raise CommandError(
                "the repository is still being copied; check 'gitquorum node list', "
                "and run this command again",
                Exit.UNAVAILABLE,
            )
        time.sleep(POLL_S)
        report = step()
    return report


def consequences(report: Recovered, source: str | None) -> Iterator[str]:
    """Yields one line for each item kept or lost by a recovery."""
    yield from (
        _of_outpost(report) if report["old_state"] == "outpost" else _of_repository(report, source)
    )
    if report["refs_in_doubt"]:
        yield (
            f"lost: a push to {', '.join(report['refs_in_doubt'])}, "
            "which may have been acknowledged"
        )
    if report["missing_files"]:
        yield f"lost: large files that {source} lacks ({report['missing_files']:,})"
    if report["unusable_copies"]:
        yield (
            f"lost: the newer copy on {', '.join(report['unusable_copies'])}, which is set aside; "
            "its files stay there"
        )


def _of_repository(report: Recovered, source: str | None) -> Iterator[str]:
    state = report["old_state"]
    if state == "erasing" and report["old_copies"]:
        holders = ", ".join(report["old_copies"])
        yield (
            "lost: nothing, it was being erased; "
            f"files of {report['old_id']} may stay in the data directory of {holders}"
        )
    elif state not in ("live", "trash"):
        yield "lost: nothing, it is no longer in use"
    elif not report["new_id"]:
        yield "lost: everything; the name becomes free" if state == "live" else "lost: everything"
    else:
        if report["version"]:
            yield f"kept: version {report['version']} from {source} (refs: {report['refs']:,})"
        else:
            yield (
                "kept: only what its outposts or an earlier recovery have, "
                "because no copy of it answers"
            )
        yield "lost: any later push, the record of past pushes, and LFS locks"
        if state == "trash":
            yield (
                "it stays in the trash; to bring it back: "
                f"gitquorum repo undelete --id {report['new_id']}"
            )


def _of_outpost(report: Recovered) -> Iterator[str]:
    if report["new_id"]:
        yield (
            f"kept: its refs, as the private repository {report['kept_in']}, "
            "because they cannot be written to its home"
        )
    elif report["kept_in"]:
        refs = counted(report["refs"], "ref")
        yield (
            f"kept: {refs} that home lacks, as conflict refs; see: "
            f"gitquorum repo conflicts {report['kept_in']}"
        )
    since = f" after version {report['version']}" if report["version"] else ""
    yield f"lost: any push to the outpost{since} that was not home yet"
    yield (
        "the outpost is removed; to add one again, use: "
        "gitquorum repo edit OWNER/REPO --outpost REGION"
    )
