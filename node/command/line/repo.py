"""``gitquorum repo …``"""

from functools import partial
from pathlib import Path
from typing import Annotated, Literal

import typer

from node.command.line.options import At, Json, RepoName, Yes, commands, confirm, confirm_on_terminal, url_of
from node.command.output import Output

app = commands("Manage repositories and their permissions.")

Who = Annotated[str, typer.Argument(help="An account or a group.", metavar="NAME")]
Role = Annotated[Literal["read", "write", "admin", "none"], typer.Argument(help="none revokes access.")]


@app.command()
def create(context: typer.Context, name: RepoName, node: At = None, as_json: Json = False) -> None:
    """Create an empty repository on a quorum of nodes."""
    from node.command import repos

    repos.create(url_of(context, node), name, Output(as_json))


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
    from node.command import repos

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
    from node.command.importing import importing

    importing.import_(
        url_of(context, node), source, name, Output(as_json), missing_files=missing_files, skip_invalid_refs=skip_invalid_refs
    )


@app.command()
def mirror(
    context: typer.Context,
    name: RepoName,
    folder: Annotated[Path | None, typer.Argument(help="Destination. Default: REPO.git in this folder.")] = None,
    local: Annotated[bool, typer.Option("--local", help="Read from the node without a quorum. The data may be stale.")] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Create or update a local bare mirror of a repository."""
    from node.command import mirror

    mirror.mirror(url_of(context, node), name, folder, Output(as_json), local=local)


@app.command("list")
def list_(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """List the repositories that you may read."""
    from node.command import repos

    repos.show_list(url_of(context, node), Output(as_json))


@app.command()
def show(context: typer.Context, name: RepoName, node: At = None, as_json: Json = False) -> None:
    """Show a repository and the state of each replica."""
    from node.command import repos

    repos.show(url_of(context, node), name, Output(as_json))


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
    node: At = None,
    as_json: Json = False,
) -> None:
    """Change a repository's settings. Omitted settings are unchanged."""
    from node.command.access import settings

    wanted = {"public": public, "about": about, "archived": archived}
    settings.edit(url_of(context, node), name, Output(as_json), wanted, default_branch)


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
    job: Annotated[str | None, typer.Argument(help="A name for the job, for history. Without it, show all.")] = None,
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
def reflog(
    context: typer.Context,
    name: RepoName,
    ref: Annotated[str, typer.Argument(help="A branch, tag or full ref name. Default: all.", show_default=False)] = "",
    limit: Annotated[int, typer.Option(min=1, max=1_000_000, help="Number of updates to show.")] = 50,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Show who created, moved and deleted refs, newest first."""
    from node.command import undo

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
    from node.command import undo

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
    from node.command.sweep import sweep as run

    run(url_of(context, node), name, Output(as_json), lambda question: yes or confirm(question, "sweep"), now=now, wait_s=wait)


@app.command()
def delete(context: typer.Context, name: RepoName, yes: Yes = False, node: At = None, as_json: Json = False) -> None:
    """Delete a repository on every node. Asks for confirmation."""
    from node.command import repos

    repos.delete(url_of(context, node), name, Output(as_json), lambda question: yes or confirm(question, "delete"))
