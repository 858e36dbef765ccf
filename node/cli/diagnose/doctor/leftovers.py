"""Reports unfinished renames of accounts and groups, and what removed, disabled or demoted ones
have left behind: credentials, webhooks, locks, and whatever has no admin."""

from contextlib import suppress
from itertools import islice

from node.cli.client.departures import costs_of
from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent, get_pages
from node.cli.diagnose.doctor.statuses import Statuses, ready_url
from node.common.answers.effects import Effect
from node.common.answers.names import RenamePage
from node.common.answers.offboarding import Leftover, LeftoverPage
from node.service.checks.check import Check

PAGES_MAX = 10
NAMES_SHOWN = 20
EFFECTS_SHOWN = 3


def left_behind(statuses: Statuses, *, every: bool) -> list[Check]:
    url = ready_url(statuses)
    # Other checks report a node that does not answer.
    with suppress(NodeSilent, CommandError):
        pages = []
        if url:
            all_pages = get_pages(url, "/-/departures", "", LeftoverPage)
            pages = list(islice(all_pages, None if every else PAGES_MAX))
        removed = [each for page in pages for each in page["removed"]]
        disabled = [each for page in pages for each in page.get("disabled", ())]
        checks = [_locked_out(each, "remove") for each in removed if _issued(each)]
        checks += [_locked_out(each, "disable") for each in disabled if _issued(each)]
        checks += [_demoted(each) for page in pages for each in page.get("demoted", ())]
        checks += map(_check, removed)
        checks += map(_stopped, disabled)
        found = checks[: None if every else NAMES_SHOWN]
        if len(found) < len(checks) or (pages and pages[-1]["next"]):
            found.append(
                Check(
                    "removed names",
                    "note",
                    "only the first ones were checked",
                    "gitquorum doctor --all",
                )
            )
        return found
    return []


def _issued(left: Leftover) -> list[Effect]:
    """Returns the tokens and keys with which other accounts used to sign in."""
    return [
        each
        for each in left["effects"]
        if each["kind"] in ("token", "key") and "/" not in each["record"]
        if each["fate"] == "stops" and each["transferable"]
    ]


def _locked_out(left: Leftover, verb: str) -> Check:
    name = left["name"]
    issued = _issued(left)
    named = ", ".join(f"the {each['kind']} {each['name']} of {each['record']}" for each in issued)
    if len(issued) == len(left["effects"]) < left["count"]:
        named += ", and perhaps more"
    command = f"gitquorum user {verb} {name}"
    fix = (
        f"let them work again, although {name} may know them: "
        f"{command} --hand-over {left['cluster_admin'] or 'ACCOUNT'}; "
        f"or run {command} --revoke, and then for each account: "
        "gitquorum token create NAME --user ACCOUNT --may all"
    )
    detail = f"these have stopped, because {name} has issued them and has left: {named}"
    return Check("credentials", "problem", detail, fix)


def _demoted(left: Leftover) -> Check:
    name = left["name"]
    detail = f"{name} is no cluster admin, but may still use: {_listed(left)}"
    command = f"gitquorum user edit {name} --no-admin"
    fix = (
        f"review them with {command} --dry-run, and then replace that option with --revoke or "
        f"--hand-over {left['cluster_admin'] or 'ACCOUNT'}"
    )
    return Check("credentials", "problem", detail, fix)


def _stopped(left: Leftover) -> Check:
    name = left["name"]
    detail = f"{name} is disabled, and has left: {_listed(left)}"
    fix = (
        f"review them with gitquorum user disable {name} --dry-run, and then replace that option "
        "with --revoke or --hand-over ACCOUNT"
    )
    return Check("disabled accounts", "note", detail, fix)


def _listed(left: Leftover) -> str:
    texts = [each["text"] for each in left["effects"][:EFFECTS_SHOWN]]
    if left["count"] > EFFECTS_SHOWN:
        texts.append(f"and at least {left['count'] - EFFECTS_SHOWN:,} more")
    return "; ".join(texts)


def _check(left: Leftover) -> Check:
    name = left["name"]
    successor = left["cluster_admin"]
    detail = f"{name} was removed, and has left: {_listed(left)}"

    command = f"gitquorum user remove {name}"
    review = f"review it with {command} --dry-run"
    if costs_of("", left["effects"]):
        fix = (
            f"{review} --revoke, because others depend on it; then choose between --revoke and "
            "--hand-over ACCOUNT"
        )
        return Check("removed names", "note", detail, fix)
    if not successor:
        fix = (
            f"{review}; no cluster admin is left, "
            "so choose who takes over with --hand-over ACCOUNT, and add --revoke"
        )
        return Check("removed names", "note", detail, fix)
    revoked = "credentials, hooks and locks"
    fix = f"{review}; the next command revokes {revoked}, and hands the rest to {successor}"
    hand_over = f"{command} --yes --revoke --hand-over {successor}"
    return Check("removed names", "note", detail, fix, (hand_over,))


def unfinished_renames(statuses: Statuses) -> list[Check]:
    url = ready_url(statuses)
    if not url:
        return []
    found = list[Check]()
    # Other checks report a node that does not answer.
    with suppress(NodeSilent, CommandError):
        for page in get_pages(url, "/-/renames?limit=1000", "renames cannot be listed", RenamePage):
            for each in page["renames"]:
                detail = (
                    f"{each['former']} is now {each['name']}, "
                    "but repositories or records still use the former name"
                )
                command = f"gitquorum {each['kind']} rename {each['former']} {each['name']}"
                found.append(Check("rename", "problem", detail, command, (command,)))
    return found
