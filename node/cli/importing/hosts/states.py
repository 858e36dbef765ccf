"""Decides what the state of a listed repository means for its import.

    skipped    The owner has given the data up: the code is switched off, or the repository is
               marked for deletion.
    failed     The data exists or may arrive, but cannot be read: disabled, blocked, locked, broken,
               or still being migrated.
    imported   Everything else: archived, empty, a fork, a mirror, a template, or awaiting a
               transfer.

Only the fields of the list and HTTP statuses decide. A repository that GitHub has blocked or locked
looks normal in the list, and fails with the server's reason. Gitea lists a broken or migrating
repository, and serves it as if it had no refs. Projects that GitLab shares with the owner belong to
another owner, and are not listed.
"""

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import Response, SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITEA, GITHUB
from node.cli.importing.hosts.plan import Move, Naming


def judge(move: Move) -> None:
    """Skips or fails a repository that cannot be imported."""
    if move.result != "waiting":
        return
    hosted = move.hosted
    later = f"run the command again later, or add {move.exclusion}"
    # For a mirror, GitLab reports the state of each update.
    status = None if hosted.is_mirror else hosted.import_status
    if hosted.is_being_deleted:
        move.skip("it is marked for deletion at the source; to import it, restore it there")
    elif hosted.is_code_off:
        hidden = (
            ""
            if hosted.is_empty
            else "; to import any commits and releases that it has, switch the code on"
        )
        move.skip(f"its code is switched off at the source{hidden}")
    elif hosted.disabled:
        move.fail(
            "the source has disabled it; ask the source's admin to enable it, "
            f"or add {move.exclusion}"
        )
    elif status in ("scheduled", "started"):
        move.fail(f"the source is still importing or forking it; {later}")
    elif hosted.empty and hosted.original_url:
        move.fail(
            f"it is empty, so its migration to the source is still running or has failed; {later}"
        )
    elif status in ("failed", "canceled") and hosted.is_empty:
        move.skip("it is empty, because its import into the source did not finish")
    elif status in ("failed", "canceled"):
        move.notes.append(
            "its import into the source did not finish, so it may be incomplete there"
        )
    if move.result == "waiting" and hosted.is_mirror:
        move.notes.append("the source is a mirror, and the copy does not follow its upstream")
    if move.result == "waiting" and (hosted.is_template or hosted.template):
        move.notes.append("the source is a template, and the copy is an ordinary repository")
    if external := hosted.external_wiki:
        move.notes.append(f"its wiki is external, and stays at {external.get('external_wiki_url')}")


def explain_empty(move: Move) -> None:
    """Judges a repository from which git has received no ref."""
    if move.hosted.is_empty is False:
        problem = "the source lists it as not empty, but sends no refs"
        move.fail(f"{problem}; repair it there, or add {move.exclusion}", "differs")
    else:
        move.notes.append("it is empty at the source")


def wiki_of(move: Move, naming: Naming, api: SourceApi) -> list[Move]:
    """Returns the repository's wiki, unless it has no page.
    A wiki that cannot be read is returned as failed."""
    hosted = move.hosted.wiki
    if hosted is None or move.code:
        return []
    wiki = naming.move(hosted, move)
    if wiki.result == "excluded":
        return [wiki]
    is_gitea = naming.host.product == GITEA
    pages = f"{naming.host.api_url(move.hosted.path)}/wiki/pages?limit=2"

    def was_never_created(answer: Response) -> bool:
        """Gitea 1.26 answers 500 if a wiki never had a page.
        That status may also be a real failure, so its API must agree."""
        return is_gitea and answer.status == 500 and api.get(pages).status == 404

    try:
        found = api.begin_clone(wiki.source, naming.host.git_user, was_never_created)
        if is_gitea and found.is_advertisement and not found.has_refs:
            # Gitea 1.25 serves a broken wiki as if it were empty, and only its API fails.
            api.get(pages)
    except CommandError as error:
        wiki.fail(str(error))
        return [wiki]
    # GitHub asks a guest to sign in for anything that does not exist. Its wikis are as visible as
    # their repositories. Any 500 that was returned is Gitea's, as above.
    is_absent = found.status in (404, 500) or (
        found.status == 401 and naming.host.product == GITHUB and not api.token
    )
    if is_absent or (found.is_advertisement and not found.has_refs):
        return []
    if found.status in (401, 403) and move.hosted.is_wiki_unknown:
        wiki.skip("the source does not show this wiki without a token, if it exists")
    elif not found.is_advertisement:
        wiki.fail(
            f"the wiki cannot be read: {found.refusal()}; give the token access, "
            f"or add {wiki.exclusion}"
        )
    return [wiki]


def compare(move: Move, now: HostedRepository | None) -> None:
    """Compares a repository's entry in the first list with ``now``, its entry after the import."""
    if move.code or move.result == "excluded":
        return
    if now is None:
        move.fail(
            "it left the source's list during the import; run the command with --update", "differs"
        )
    elif _copied(now) != _copied(move.hosted):
        move.fail(
            "its settings changed during the import; run the command with --update", "differs"
        )


def _copied(hosted: HostedRepository) -> tuple[object, ...]:
    state = hosted.is_code_off, hosted.is_being_deleted, hosted.wiki
    return (
        *state,
        hosted.description,
        hosted.archived,
        hosted.may_be_public,
        set(hosted.topics or hosted.tag_list or ()),
    )
