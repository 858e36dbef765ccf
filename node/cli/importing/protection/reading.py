"""Asks the source for its rules. A failure is part of the result, so that the refs still arrive.

An import of one URL has to find the host's API first. It sends the password that git has for this
URL, and only to the same origin. It never sends ``GITQUORUM_SOURCE_TOKEN``, which may be meant for
another host.
"""

import re
import threading
from collections.abc import Iterator
from functools import partial
from urllib.parse import quote, unquote, urlsplit

from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITEA, GITLAB, Host, hosts_for
from node.cli.importing.people.directory import NOBODY, Directory
from node.cli.importing.protection import gitea, github, gitlab, gitquorum
from node.cli.importing.protection.merge_settings import settings_at, with_settings
from node.cli.importing.protection.source_rules import SourceRules
from node.cli.importing.source import Remote, shown
from node.records.catalog.wiki_edits import WIKI_SUFFIX

_SSH = re.compile(r"ssh://(?:([^/@:]*)[^/@]*@)?|(?:([^/@:]*)@)?[^/@:]{2,}:(?!//|:)")
_HOSTING_USERS = ("", "git", "gitea", "forgejo", "gitlab")
"""Another SSH user is somebody's own account on a plain server, which has no rules."""


def rules_on(
    api: SourceApi, host: Host, hosted: HostedRepository, directory: Directory = NOBODY
) -> SourceRules:
    try:
        found = _read(api, host, hosted, directory)
    except CommandError as error:
        return _unreadable(str(error))
    found.misread = directory.misread
    return found


def _read(
    api: SourceApi, host: Host, hosted: HostedRepository, directory: Directory
) -> SourceRules:
    url = host.api_url(hosted.path)
    if host.product == GITEA:
        return gitea.read(api, url, directory)
    if host.product == GITLAB:
        return gitlab.read(api, url)
    own = of_gitquorum(api, host, hosted.path)
    return own or github.read(api, host, hosted.path, hosted.default_branch, directory)


def rules_at(source: Remote, reporter: Reporter) -> SourceRules:
    """Reads the rules of the repository that git reads from this remote."""
    url = source.resolved()
    if url.startswith(("http://", "https://")):
        try:
            return _over_http(source, url, reporter)
        except CommandError as error:
            return _unreadable(str(error))
    ssh = _SSH.match(url)
    if ssh and (ssh[1] or ssh[2] or "") in _HOSTING_USERS:
        return _unreadable("SSH does not show them, so import the repository's HTTPS URL")
    return SourceRules()


def _over_http(source: Remote, url: str, reporter: Reporter) -> SourceRules:
    owner_url, _, name = shown(url).rstrip("/").removesuffix(".git").rpartition("/")
    hosts = hosts_for(owner_url) if urlsplit(owner_url).path.strip("/") else []
    refusal = None
    for api in _clients(source, url, reporter) if hosts else ():
        for host in hosts:
            path = f"{host.owner}/{unquote(name)}"
            own = of_gitquorum(api, host, path)
            if own:
                return own
            answer = api.get_moved(host.api_url(path))
            if not answer.media_type.endswith("json"):
                continue
            if answer.status == 200:
                return rules_on(api, host, answer.decoded(HostedRepository, "a repository"))
            refusal = refusal or answer.refusal()
    if name.endswith(WIKI_SUFFIX):
        return SourceRules()  # only gitquorum's wikis are repositories with rules
    if refusal:
        return _unreadable(f"{refusal}; give git a token for the API, in a credential helper")
    return SourceRules(warnings=["the source has no known API, so no protection rules were copied"])


def of_gitquorum(api: SourceApi, host: Host, path: str) -> SourceRules | None:
    """Gitquorum serves GitHub's API too, but that shows only some of its rules."""
    if host.api != f"{host.web}/api/v3":
        return None
    url = f"{host.web}/repos/{quote(path)}"
    found = gitquorum.rules_in(api.get_moved(f"{url}/protection"))
    if found is None or not found.rules:
        return found
    found.withheld = gitquorum.withheld_in(api.get_moved(url))
    return with_settings(found, settings_at(api, host.api_url(path)), github.Settings)


def _clients(source: Remote, url: str, reporter: Reporter) -> Iterator[SourceApi]:
    """Git's password may be a token, an account's password, or of no use for the API."""
    client = partial(
        SourceApi, reporter=reporter, stopping=threading.Event(), ca=source.trusted_ca(url)
    )
    user, password = source.credentials(url)
    if password or user:
        if re.fullmatch(r"[!-~]+", password or user):
            yield client(password or user)
        if password:
            yield client(password, user=user)
    yield client("")


def _unreadable(reason: str) -> SourceRules:
    return SourceRules(problems=[f"the source's rules cannot be read: {reason}"])
