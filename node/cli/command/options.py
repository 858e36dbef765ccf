"""Defines options shared by many commands, and the values derived from them: the cluster, a node's
URL, a confirmation."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal, TextIO
lazy from getpass import getpass

import typer

from node.cli.client import store
from node.cli.client.connection import proxy, trust
from node.cli.client.connection.urls import node_url
from node.cli.client.errors import CommandError, ConsentNeeded, Exit
from node.cli.client.rest import first_alive
from node.cli.command.scripts import run_by_script
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local.home import Home, NoCluster
from node.cli.deploy.machine_node import MachineNode, as_owner_of
from node.cli.deploy.remote_home import RemoteHome
from node.common.text.files import read_first_line
from node.common.text.printable import printable_lines
lazy from node.cli.deploy.public_url import public_url_of

Json = Annotated[
    bool,
    typer.Option(
        "--json", description="Print the result as JSON on stdout. Progress goes to stderr."
    ),
]
NodeName = Annotated[
    str, typer.Argument(description="Id (node-2) or number (2) of a node.", metavar="NODE")
]
RepoName = Annotated[
    str, typer.Argument(description="The repository, such as acme/web.", metavar="OWNER/REPO")
]
RepoOrOwner = Annotated[
    str,
    typer.Argument(
        description=(
            "A repository (acme/web), or an account or a group for all of its repositories."
        ),
        metavar="NAME",
    ),
]
ById = Annotated[
    bool,
    typer.Option(
        "--id",
        description=(
            "Treat the argument as a repository's ID, as shown by repo trash and in messages."
        ),
    ),
]
Yes = Annotated[bool, typer.Option("--yes", "-y", description="Do not ask for confirmation.")]
Apply = Annotated[
    bool, typer.Option("--yes", "-y", description="Apply the changes instead of only showing them.")
]
Access = Annotated[Literal["tokens", "open"], typer.Option(envvar="GITQUORUM_ACCESS", hidden=True)]
"""``open`` is for tests and benchmarks on one machine: it turns off access control."""
At = Annotated[
    str | None,
    typer.Option(
        "--node",
        envvar="GITQUORUM_NODE",
        description="Node to contact: id, number or URL. Default: the first reachable node.",
    ),
]


@dataclass(frozen=True, slots=True)
class From:
    """Fills a parameter by calling ``function``.
    The function's parameters are added to the command (``injection.py``)."""

    function: Callable[..., object]


@dataclass(frozen=True, slots=True)
class StoreOptions:
    """How to reach and decrypt backups. ``backup/destination.py`` interprets them."""

    secret_file: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            description=(
                "The secret of encrypted backups. Default: the text in GITQUORUM_BACKUP_SECRET."
            ),
        ),
    ] = None
    no_encryption: Annotated[
        bool,
        typer.Option("--no-encryption", description="The backups in the bucket are not encrypted."),
    ] = False
    s3_endpoint: Annotated[
        str | None,
        typer.Option(
            metavar="URL", description="The S3 server. Default: AWS_ENDPOINT_URL, or Amazon's."
        ),
    ] = None
    s3_region: Annotated[
        str | None,
        typer.Option(
            metavar="REGION", description="The bucket's region. Default: AWS_REGION, or us-east-1."
        ),
    ] = None
    s3_credentials: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            description=(
                "An AWS credentials file. Default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY."
            ),
        ),
    ] = None
    s3_role: Annotated[
        bool,
        typer.Option(
            "--s3-role", description="Use the role of this machine or pod instead of a key."
        ),
    ] = False
    s3_virtual_host: Annotated[
        bool,
        typer.Option(
            "--s3-virtual-host",
            description="Put the bucket's name before the endpoint's host name, not in the path.",
        ),
    ] = False

    @property
    def arguments(self) -> tuple[str, ...]:
        """The options that were given, for a printed command."""
        values = {
            "--secret-file": self.secret_file,
            "--s3-endpoint": self.s3_endpoint,
            "--s3-region": self.s3_region,
            "--s3-credentials": self.s3_credentials,
        }
        words = [word for option, value in values.items() if value for word in (option, str(value))]
        flags = {
            "--s3-role": self.s3_role,
            "--s3-virtual-host": self.s3_virtual_host,
            "--no-encryption": self.no_encryption,
        }
        return (*words, *(flag for flag, is_given in flags.items() if is_given))


@dataclass(frozen=True, slots=True)
class Settings:
    """Options given before the command's name."""

    home: Home
    wallet: CredentialStore
    home_is_named: bool

    @property
    def uses_login(self) -> bool:
        """Whether to use a saved login.
        An explicit folder disables logins, so that a typo cannot select another cluster."""
        return not (self.home_is_named or self.home.exists or isinstance(self.home, MachineNode))


def home_of(context: typer.Context) -> Home:
    chosen: Settings = context.obj
    return chosen.home


def _home_as_its_owner(context: typer.Context) -> Home:
    home = home_of(context)
    if isinstance(home, MachineNode):
        context.with_resource(as_owner_of(home.folder))
    return home


OwnedHome = Annotated[Home, From(_home_as_its_owner)]
"""The folder, for a command that changes its files or opens its data.
Root then continues as the service's user."""


def url_of(context: typer.Context, node: At) -> str:
    """The URL of the node to send a request to."""
    if node and "://" in node:
        return node_url(node)
    home = cluster_of(context, node, partial=not node)
    if node:
        return home.load().node(node).url
    if isinstance(home, RemoteHome):
        return home.url
    return first_alive((each.url for each in home.load().nodes), local=home.exists)


def _url_for_clients(context: typer.Context, url: Annotated[str, From(url_of)]) -> str:
    """On a node's machine, commands contact an address that clients may be unable to reach, such as
    a pod's."""
    home = home_of(context)
    with suppress(OSError, ValueError):
        if home.config.is_file() and home.has_node(url):
            return public_url_of(home.config, url) or url
    return url


def cluster_of(context: typer.Context, node: str | None = None, *, partial: bool = False) -> Home:
    """Chooses the cluster. It prefers a URL in ``--node`` or GITQUORUM_NODE, then the local
    cluster, then the last login.

    If the user may not list the cluster's nodes, ``partial`` allows the command to continue with
    the one known node.
    """
    chosen: Settings = context.obj
    url = _chosen_url(chosen, node)
    if url is None or chosen.home.has_node(url):
        return _local_cluster(chosen)

    context.with_resource(trust.trusting(trust.ca_file(url)))
    context.with_resource(proxy.using(proxy.proxy_for(url)))
    remote = RemoteHome(url, chosen.wallet)
    if not partial and not remote.complete:
        raise CommandError(
            f"{url} shows its node list only to cluster admins; check your token with: "
            "gitquorum whoami"
        )
    return remote


def _chosen_url(chosen: Settings, node: str | None) -> str | None:
    """Returns the URL in ``--node`` or GITQUORUM_NODE, or that of a login that applies."""
    for given in (node, os.environ.get("GITQUORUM_NODE")):
        if given and "://" in given:
            return node_url(given)
    login = store.find() if chosen.uses_login else None
    if not login:
        return None
    return first_alive(login.urls, local=False) if len(login.urls) > 1 else login.urls[0]


def _local_cluster(chosen: Settings) -> Home:
    if chosen.home.exists or chosen.home.config.is_file():
        return chosen.home
    machine = MachineNode()
    if machine.is_locked and not chosen.home_is_named:
        advice = "run this command with sudo, or sign in with: gitquorum login URL"
        raise CommandError(
            f"you may not read this machine's node in {machine.folder}; {advice}", Exit.NOT_FOUND
        )
    raise NoCluster(chosen.home.folder, "to use a remote one, run: gitquorum login URL")


def _default_cluster(context: typer.Context) -> Home:
    return cluster_of(context)


def _whole_cluster(context: typer.Context, node: At) -> Home:
    return cluster_of(context, node)


def _partial_cluster(context: typer.Context, node: At) -> Home:
    return cluster_of(context, node, partial=True)


NodeUrl = Annotated[str, From(url_of)]
ClientUrl = Annotated[str, From(_url_for_clients)]
"""The cluster's URL, for advice to git's users."""
WholeCluster = Annotated[Home, From(_whole_cluster)]
PartialCluster = Annotated[Home, From(_partial_cluster)]
DefaultCluster = Annotated[Home, From(_default_cluster)]
"""The default cluster.
Used by commands in which ``--node`` means something other than the node to contact."""


def _confirmation(yes: Yes = False) -> Callable[[str], None]:
    is_typed = _are_terminals(sys.stdin, sys.stdout, sys.stderr) and not run_by_script()
    return _ask if is_typed and not yes else never_ask


Confirm = Annotated[Callable[[str], None], From(_confirmation)]
"""Asks a person on a terminal before a destructive step that the command line names. A script is
not asked. Raises ``CommandError`` if the user declines."""


def _consent(yes: Yes = False) -> Callable[[str], None]:
    return never_ask if yes else _ask


Consent = Annotated[Callable[[str], None], From(_consent)]
"""Like ``Confirm``, for a step that removes, weakens or publishes more than the command line names.
Only ``--yes`` skips the question. Without a terminal, it raises ``ConsentNeeded``."""


def never_ask(question: str) -> None:
    """Agrees to every question."""


def _ask(question: str) -> None:
    """Never reads an answer from a pipe or a file, which may be meant for another program."""
    if not _are_terminals(sys.stdin, sys.stderr):
        raise ConsentNeeded(question)
    try:
        agrees = typer.confirm(printable_lines(question), err=True)
    except typer.Abort:
        agrees = False
    if not agrees:
        raise CommandError("canceled; nothing was changed")


def read_secret(prompt: str, bytes_max: int) -> str:
    """Asks without an echo on a terminal, and otherwise reads one line of standard input."""
    if sys.stdin.isatty():
        return getpass(prompt)
    return read_first_line(sys.stdin.buffer, "standard input", bytes_max)


def _are_terminals(*streams: TextIO | None) -> bool:
    return all(stream and stream.isatty() for stream in streams)
