"""``gitquorum repo …``"""

from functools import partial
from pathlib import Path
from typing import Annotated, Literal

import typer

from node.command.line.options import At, ById, Json, RepoName, Yes, commands, confirm, confirm_on_terminal, url_of
from node.command.output import CommandError, Exit, Output

app = commands("Manage repositories and their permissions.")

Who = Annotated[str, typer.Argument(help="An account or a group.", metavar="NAME")]
Role = Annotated[Literal["read", "write", "admin", "none"], typer.Argument(help="none revokes access.")]


@app.command()
def create(
    context: typer.Context,
    name: RepoName,
    home: Annotated[
        str | None, typer.Option(metavar="REGION", help="The region whose nodes vote on it. Default: the cluster's.")
    ] = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Create an empty repository on a quorum of nodes."""
    from node.command.repo import repositories as repos

    repos.create(url_of(context, node), name, Output(as_json), home)


@app.command()
def fork(
    context: typer.Context,
    parent: Annotated[str, typer.Argument(help="The repository to copy. Requires write access.", metavar="OWNER/PARENT")],
    name: RepoName,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Copy a repository within the cluster, with its large files. The copy uses no extra disk space.

    It is private, and has no grants, tokens, keys, locks or hooks. If the command is interrupted, run it again.
    """
    from node.command.repo import repositories as repos

    repos.fork(url_of(context, node), parent, name, Output(as_json))


@app.command("import")
def import_(
    context: typer.Context,
    source: Annotated[str, typer.Argument(help="URL or folder, as for git clone.", metavar="URL")],
    name: RepoName,
    skip_invalid_refs: Annotated[
        bool, typer.Option("--skip-invalid-refs", help="Leave out refs whose names are too long or not UTF-8.")
    ] = False,
    missing_files: Annotated[bool, typer.Option("--missing-files", help="Skip LFS files that cannot be downloaded.")] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Copy a repository from another Git server: branches, tags, notes, default branch and large files.

    It needs space for the whole repository in the temporary folder (TMPDIR).
    """
    from node.command.repo.importing import importing

    importing.import_(
        url_of(context, node), source, name, Output(as_json), missing_files=missing_files, skip_invalid_refs=skip_invalid_refs
    )


@app.command()
def mirror(
    context: typer.Context,
    name: RepoName,
    folder: Annotated[Path | None, typer.Argument(help="Destination. Default: REPO.git in this folder.")] = None,
    local: Annotated[bool, typer.Option("--local", help="Read from the node without a quorum. The data may be stale.")] = False,
    by_id: ById = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Create or update a local bare mirror of a repository.

    With --id, a cluster admin can also save one that is in the trash, an outpost, or the old copy that a recovery has left.
    """
    from node.command.repo import mirror, mirror_id

    (mirror_id.mirror_id if by_id else mirror.mirror)(url_of(context, node), name, folder, Output(as_json), local=local)


@app.command("list")
def list_(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """List the repositories that you may read."""
    from node.command.repo import repositories as repos

    repos.show_list(url_of(context, node), Output(as_json))


@app.command()
def show(context: typer.Context, name: RepoName, node: At = None, as_json: Json = False) -> None:
    """Show a repository and the state of each replica."""
    from node.command.repo import repositories as repos

    repos.show(url_of(context, node), name, Output(as_json))


@app.command()
def where(context: typer.Context, name: RepoName, by_id: ById = False, node: At = None, as_json: Json = False) -> None:
    """Show which nodes store a repository, and where it is moving."""
    from node.command.repo import where as locating

    (locating.where_id if by_id else locating.where)(url_of(context, node), name, Output(as_json))


@app.command()
def recover(
    context: typer.Context,
    name: Annotated[str | None, typer.Argument(help="The repository.", metavar="OWNER/NAME")] = None,
    by_id: ById = False,
    source: Annotated[
        str | None,
        typer.Option(
            "--from", help="The node whose copy continues; with --all, its region. Default: the newest copy.", metavar="NODE"
        ),
    ] = None,
    everything: Annotated[bool, typer.Option("--all", help="Every stored repository that has lost its majority.")] = False,
    into: Annotated[
        Path | None, typer.Option(help="With --all, if the home region is lost: where to write the backup.", metavar="FOLDER")
    ] = None,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Recover. Without this option, only show what may be lost.")
    ] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Continue a repository from one copy, after most of its nodes are lost for good.

    --id and --all also cover the trash, erased repositories and outposts, which would keep those nodes from being removed.
    """
    from node.command.recovery import recover as recovering
    from node.command.recovery.recover_all import recover_all

    if everything == (name is not None) or (into and not everything) or (by_id and everything):
        raise CommandError("name one repository, or give --all; --into needs --all", Exit.USAGE)
    if name is None:
        recover_all(url_of(context, node), source, into, Output(as_json), accept_loss=accept_loss)
    else:
        recovering.recover(url_of(context, node), name, source, Output(as_json), accept_loss=accept_loss, by_id=by_id)


@app.command()
def access(context: typer.Context, name: RepoName, node: At = None, as_json: Json = False) -> None:
    """Show the permissions on a repository and where each comes from."""
    from node.command.access import settings

    settings.show(url_of(context, node), name, Output(as_json))


@app.command()
def grant(context: typer.Context, name: RepoName, who: Who, role: Role, node: At = None, as_json: Json = False) -> None:
    """Let an account or a group read, write or administer a repository."""
    from node.command.access import settings

    settings.grant(url_of(context, node), name, who, role, Output(as_json))


@app.command()
def edit(
    context: typer.Context,
    name: RepoName,
    public: Annotated[bool | None, typer.Option("--public/--private", help="Allow or forbid anonymous read access.")] = None,
    about: Annotated[str | None, typer.Option(help="Description, up to 160 characters.")] = None,
    default_branch: Annotated[str | None, typer.Option(help="The branch that a clone checks out.", metavar="BRANCH")] = None,
    archived: Annotated[
        bool | None, typer.Option("--archived/--no-archived", help="An archived repository rejects pushes.")
    ] = None,
    outpost: Annotated[
        str | None, typer.Option(metavar="REGION", help="Let that region accept pushes, or change its outpost's settings.")
    ] = None,
    writes: Annotated[
        Literal["cut-off", "always"] | None,
        typer.Option(help="When the outpost accepts pushes. A new outpost starts with cut-off."),
    ] = None,
    policy: Annotated[
        Literal["keep-both", "last-writer-wins", "manual"] | None,
        typer.Option(help="How the outpost's conflicts with home are resolved. A new outpost starts with keep-both."),
    ] = None,
    no_outpost: Annotated[
        str | None,
        typer.Option("--no-outpost", metavar="REGION", help="Remove that outpost, once its pushes have reached home."),
    ] = None,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="With --no-outpost: discard its pushes that have not reached home.")
    ] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Change a repository's settings. Omitted settings are unchanged."""
    from node.command.access import settings
    from node.command.repo import outposts

    wanted = {"public": public, "about": about, "archived": archived}
    others = any(value is not None for value in (*wanted.values(), default_branch))
    outposts.check_options(outpost, no_outpost, tuned=bool(writes or policy), accept_loss=accept_loss, others=others)
    if outpost is not None:
        outposts.configure(url_of(context, node), name, outpost, Output(as_json), writes=writes, policy=policy)
    elif no_outpost is not None:
        outposts.remove(url_of(context, node), name, no_outpost, Output(as_json), accept_loss=accept_loss)
    else:
        settings.edit(url_of(context, node), name, Output(as_json), wanted, default_branch)


@app.command("outposts")
def outposts_(context: typer.Context, name: RepoName, node: At = None, as_json: Json = False) -> None:
    """Show a repository's outposts and their pushes that have not reached home."""
    from node.command.repo import outposts

    outposts.show(url_of(context, node), name, Output(as_json))


@app.command()
def conflicts(context: typer.Context, name: RepoName, node: At = None, as_json: Json = False) -> None:
    """List the values that lost a conflict between home and an outpost, with the commands that merge them."""
    from node.command.repo import outposts

    outposts.conflicts(url_of(context, node), name, Output(as_json))


@app.command()
def protect(
    context: typer.Context,
    name: RepoName,
    pattern: Annotated[
        str | None,
        typer.Argument(help="main, 'release/*', 'refs/tags/v*', or HEAD: the default branch. Without it, show the rules."),
    ] = None,
    push: Annotated[
        list[str] | None,
        typer.Option(help="Who may push there: read, write, admin, an account or a group. Repeatable.", metavar="NAME"),
    ] = None,
    force: Annotated[
        list[str] | None,
        typer.Option(help="Who may also force-push or delete it. Default: admin.", metavar="NAME"),
    ] = None,
    off: Annotated[bool, typer.Option("--off", help="Remove this rule.")] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Restrict who may push to a branch. All rules that match it must allow a push."""
    from node.command.access import settings

    output = Output(as_json)
    if pattern is None:
        settings.show_protected(url_of(context, node), name, output)
    else:
        settings.protect(url_of(context, node), name, pattern, output, push=push or (), force=force or (), off=off)


@app.command()
def job(
    context: typer.Context,
    name: RepoName,
    job: Annotated[str | None, typer.Argument(help="The job's name in the history. Without it, list all jobs.")] = None,
    issuer: Annotated[str | None, typer.Argument(help="Name of the issuer in node.toml.")] = None,
    subject: Annotated[str | None, typer.Argument(help="The job's OIDC subject (sub claim).")] = None,
    claim: Annotated[
        list[str] | None,
        typer.Option(help="Another required claim, such as repository_id=456. Repeatable.", metavar="NAME=VALUE"),
    ] = None,
    read: Annotated[bool, typer.Option("--read", help="Read-only access.")] = False,
    off: Annotated[bool, typer.Option("--off", help="Revoke its access.")] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Give a CI job access to a repository through its OIDC identity."""
    from node.command.access import jobs

    url, output = url_of(context, node), Output(as_json)
    if job is None:
        jobs.show(url, name, output)
    elif off:
        jobs.remove(url, name, job, output)
    else:
        jobs.admit(url, name, job, output, issuer=issuer, subject=subject, claims=claim or (), may="read" if read else "write")


@app.command()
def search(
    context: typer.Context,
    name: RepoName,
    text: Annotated[str, typer.Argument(help="The text to find.")],
    rev: Annotated[str, typer.Option(help="A branch, tag or commit.")] = "HEAD",
    path: Annotated[str, typer.Option(help="Search only this file or directory.")] = "",
    regex: Annotated[bool, typer.Option("--regex", "-E", help="TEXT is a POSIX extended regular expression.")] = False,
    ignore_case: Annotated[bool, typer.Option("--ignore-case", "-i", help="Match upper and lower case alike.")] = False,
    limit: Annotated[int, typer.Option(min=1, max=1000, help="Number of lines to show.")] = 100,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Find lines in a repository's text files, like git grep, without a clone."""
    from node.command.repo.search import search as run

    url = url_of(context, node)
    run(url, name, text, Output(as_json), rev=rev, path=path, regex=regex, ignore_case=ignore_case, limit=limit)


@app.command()
def reflog(
    context: typer.Context,
    name: RepoName,
    ref: Annotated[str, typer.Argument(help="A branch, tag or full ref name. Default: all.", show_default=False)] = "",
    limit: Annotated[int, typer.Option(min=1, max=1_000_000, help="Number of updates to show.")] = 50,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Show who created, moved and deleted refs, newest first."""
    from node.command.repo import undo

    undo.reflog(url_of(context, node), name, ref, Output(as_json), limit=limit)


@app.command()
def restore_ref(
    context: typer.Context,
    name: RepoName,
    ref: Annotated[str, typer.Argument(help="A branch, tag or full ref name.")],
    before: Annotated[
        int | None, typer.Option(min=1, metavar="VERSION", help="The version in repo reflog to undo. Default: the last.")
    ] = None,
    as_: Annotated[str, typer.Option("--as", metavar="NAME", help="Create this ref instead, and leave REF unchanged.")] = "",
    yes: Yes = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Bring back a deleted or overwritten branch or tag. Protection applies as for a push."""
    from node.command.repo import undo

    ask = partial(confirm_on_terminal, yes=yes)
    undo.restore_ref(url_of(context, node), name, ref, Output(as_json), ask, before=before, as_=as_)


@app.command()
def sweep(
    context: typer.Context,
    name: RepoName,
    now: Annotated[
        bool, typer.Option("--now", help="Remove all unreachable objects now, such as a leaked secret. Asks for confirmation.")
    ] = False,
    wait: Annotated[
        float, typer.Option(min=0, help="Seconds to wait for completion. It then continues in the background.")
    ] = 3600,
    yes: Yes = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Garbage-collect objects that have been unreachable for 14 days. Does not block pushes."""
    from node.command.repo.sweep import sweep as run

    run(url_of(context, node), name, Output(as_json), lambda question: yes or confirm(question, "sweep"), now=now, wait_s=wait)


@app.command()
def rename(
    context: typer.Context,
    name: RepoName,
    new: Annotated[str, typer.Argument(help="The new name. Another owner makes it a transfer.", metavar="OWNER/NEW")],
    keep_access: Annotated[
        bool, typer.Option("--keep-access", help="Keep grants, tokens, deploy keys and CI jobs in a transfer.")
    ] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Rename a repository, or transfer it. The old name keeps working until it is used again."""
    from node.command.repo import names

    names.rename(url_of(context, node), name, new, Output(as_json), keep_access=keep_access)


@app.command()
def delete(
    context: typer.Context,
    name: RepoName,
    permanent: Annotated[bool, typer.Option("--permanent", help="Bypass the trash. This cannot be undone.")] = False,
    yes: Yes = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Delete a repository, into the trash if the cluster has one. Asks for confirmation."""
    from node.command.repo import repositories as repos

    url = url_of(context, node)
    repos.delete(url, name, Output(as_json), lambda question: yes or confirm(question, "delete"), permanent=permanent)


@app.command()
def trash(
    context: typer.Context,
    days: Annotated[
        int | None, typer.Option(min=0, max=3650, help="Set how long later deletions are kept. 0 turns the trash off.")
    ] = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """List the deleted repositories that you may undelete."""
    from node.command.repo import names

    if days is None:
        names.show_trash(url_of(context, node), Output(as_json))
    else:
        names.set_days(url_of(context, node), days, Output(as_json))


@app.command()
def undelete(
    context: typer.Context,
    name: RepoName,
    as_: Annotated[str | None, typer.Option("--as", metavar="OWNER/NEW", help="Give it another name.")] = None,
    by_id: ById = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Bring a repository back from the trash, with its settings."""
    from node.command.repo import names

    names.undelete(url_of(context, node), name, Output(as_json), by_id=by_id, new=as_)


@app.command()
def purge(
    context: typer.Context, name: RepoName, by_id: ById = False, yes: Yes = False, node: At = None, as_json: Json = False
) -> None:
    """Erase a repository in the trash. Asks for confirmation."""
    from node.command.repo import names

    names.purge(url_of(context, node), name, Output(as_json), lambda question: yes or confirm(question, "erase"), by_id=by_id)
