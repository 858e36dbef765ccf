"""``gitquorum login``, ``whoami`` and ``logout``.

A login is saved only if every node accepts the token. A logout works offline, and does not revoke
the token, because the user may have no other token.
"""

import getpass
import os
import re
import ssl
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

import typer

from node.cli.client import store
from node.cli.client.connection import proxy, trust
from node.cli.client.connection.urls import is_loopback, node_url
from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import (
    TIMEOUT_S,
    NodeSilent,
    authorization,
    certificate_of,
    not_a_node,
    request,
)
from node.cli.client.store import clean_token
from node.cli.command.options import From, NodeUrl, home_of
from node.cli.command.output import Output
from node.cli.deploy.credential_store import TOKEN_VARIABLE
from node.cli.deploy.machine_node import MachineNode
from node.common.answers.access import WhoAmI
from node.common.answers.nodes import Alive, Authorities
from node.common.net.tls import trusting_only
from node.common.platform.users import config_folder
from node.common.text.files import decode, read_limited
from node.common.text.shell import quoted


def _preferred_folder(context: typer.Context) -> Path | None:
    """Returns the cluster folder, if commands in this directory prefer it to a saved login."""
    home = home_of(context)
    defers_to_login = isinstance(home, MachineNode) and not context.obj.home_is_named
    return None if context.obj.uses_login or defers_to_login else home.folder


def login(
    given: Annotated[
        list[str],
        typer.Argument(
            description="URL of a node. Name several nodes for failover.", metavar="URL"
        ),
    ],
    ca_file: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            description="Certificate of a private CA to trust for this cluster.",
            exists=True,
            dir_okay=False,
        ),
    ],
    output: Output,
    *,
    ca_fingerprint: Annotated[
        str | None,
        typer.Option(
            metavar="sha256:HEX",
            description="Fetch the cluster's own CA, and trust it if it has this fingerprint.",
        ),
    ] = None,
    proxy_url: Annotated[
        str | None,
        typer.Option(
            "--proxy",
            metavar="URL",
            description="Reach this cluster through an HTTP proxy, now and in later commands.",
        ),
    ] = None,
    plaintext: Annotated[
        bool, typer.Option("--plaintext", description="Allow an http:// URL on another machine.")
    ] = False,
    folder: Annotated[Path | None, From(_preferred_folder)] = None,
) -> None:
    """Sign in to a cluster, for both gitquorum and git.

    Prompts for a token, or reads it from standard input or GITQUORUM_TOKEN. Saves it in
    ~/.config/gitquorum, or on Windows in %LOCALAPPDATA%.
    """
    urls = tuple(dict.fromkeys(map(_server, given)))
    via = _proxy(urls[0], proxy_url)
    for url in urls:
        stays_here = is_loopback(url) and (via is None or is_loopback(str(via)))
        if url.startswith("http:") and not stays_here and not plaintext:
            raise CommandError(
                f"{url} is not encrypted; use https://, or add --plaintext on a private network",
                Exit.USAGE,
            )
    if ca_file and ca_fingerprint is not None:
        raise CommandError("--ca-file and --ca-fingerprint cannot be used together", Exit.USAGE)

    with (
        _connecting(urls, via),
        _ca_file(urls[0], ca_file, ca_fingerprint) as file,
        trust.trusting(file),
    ):
        ca = trust.read_ca(file) if file else ""
        for url in urls:
            answer = request(url, "GET", "/livez", unknown=True)
            if answer.body != Alive(status="alive"):
                raise not_a_node(url, answer)
        # git would trust only this CA, whereas the requests above also trust the system's.
        if file and ca and not any(_is_issued_by(ca, url) for url in urls):
            named = trust.named_file()
            if file != named:
                output.progress(f"the cluster does not use the CA in {file}, so it is not kept")
            ca = trust.read_ca(named) if named else ""
        anonymous = request(urls[0], "GET", "/whoami", unknown=True).body_as(WhoAmI)
        token = "" if anonymous.get("access") == "open" else _read_token(urls[0])
        for url in urls:
            who = _check_token(url, token)

    saved = store.Login(urls, via.with_password if via else "")
    store.save(saved, who["account"] or "token", token, ca)
    lines = [f"signed in to {', '.join(urls)} as {_describe(who)}"]
    if via:
        lines.append(f"commands and git reach it through the proxy {via}")
    problem = store.configure_git()
    if problem:
        output.warning(
            f"git is not signed in: {problem}; "
            f"add {config_folder() / 'gitconfig'} to git's include.path"
        )
    else:
        lines.append(f"git is signed in too: git clone {urls[0]}/OWNER/REPO.git")
    output.result({"url": urls[0], **who, "git": not problem}, "\n".join(lines))
    if folder:
        output.warning(
            f"the cluster folder {folder} takes precedence here; override it with GITQUORUM_NODE"
        )


def _proxy(url: str, given: str | None) -> proxy.Proxy | None:
    """Without ``--proxy``, a login keeps its proxy. The password may come from the environment,
    so that it need not be on a command line."""
    if given is None:
        return proxy.proxy_for(url)
    if not given:
        return None
    chosen = proxy.Proxy.parse(given)
    named = proxy.of_system(url)
    return named if named and str(named) == chosen.with_password else chosen


@contextmanager
def _connecting(urls: tuple[str, ...], via: proxy.Proxy | None) -> Iterator[None]:
    """Uses the proxy, or advises one if a node cannot be reached."""
    with proxy.using(via):
        try:
            yield
        except NodeSilent as error:
            advice = proxy.advice(*urls, always=True) if error.may_need_proxy else ""
            raise CommandError(f"{error}{advice}", Exit.UNAVAILABLE) from error


def _check_token(url: str, token: str) -> WhoAmI:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    answer = request(url, "GET", "/whoami", headers=headers, unknown=True)
    if answer.status == 401:
        raise CommandError(f"{url} rejected the token: {answer.reason}")
    return answer.require(f"cannot sign in to {url}", WhoAmI)


def _is_issued_by(ca: str, url: str) -> bool:
    """Whether this CA alone verifies the node's certificate. Raises ``NodeSilent``."""
    if not url.startswith("https:"):
        return False
    try:
        certificate_of(url, TIMEOUT_S, verify=trusting_only(ca))
    except NodeSilent as error:
        if isinstance(error.__cause__, ssl.SSLCertVerificationError):
            return False
        raise
    return True


def _ca_file(
    url: str, given: Path | None, fingerprint: str | None
) -> AbstractContextManager[Path | None]:
    if fingerprint is None:
        return nullcontext(given or trust.ca_file(url))
    return fetched_ca(url, fingerprint)


def whoami(url: NodeUrl, output: Output) -> None:
    """Show your account and token, and the cluster that commands use."""
    own = authorization(url, own=True)
    used = authorization(url)
    answer = request(url, "GET", "/whoami", headers=own)
    who = answer.require(url, WhoAmI)
    if "name" not in who:
        raise not_a_node(url, answer)
    if not own and not used and who["access"] != "open":
        raise CommandError(f"not signed in; run: gitquorum login {quoted(url)}")
    lines = [f"{_describe(who)} on {url}"]
    if own and used and own != used:
        lines.append("commands run as the operator, because a node's private key is readable here")
    output.result({"url": url, **who}, "\n".join(lines))


def logout(
    url: Annotated[
        str | None,
        typer.Argument(
            description="URL of the cluster. Default: the most recent login.", metavar="URL"
        ),
    ],
    output: Output,
) -> None:
    """Remove a saved login from this machine. Does not revoke the token."""
    found = store.find(url and _server(url))
    if found is None:
        others = ", ".join(each.urls[0] for each in store.logins())
        if others:
            raise CommandError(
                f"no saved login for that URL; you are signed in to {others}", Exit.NOT_FOUND
            )
        output.result({"url": None}, "not signed in")
        return
    store.remove(found)
    store.configure_git()  # a failure is harmless, because the credential is already gone
    output.result(
        {"url": found.urls[0]},
        f"signed out of {found.urls[0]}; the token stays valid until it is revoked",
    )
    if following := store.find():
        output.progress(f"commands now use {following.urls[0]}")
    if os.environ.get(TOKEN_VARIABLE):
        output.warning(f"{TOKEN_VARIABLE} is still set")


def _server(text: str) -> str:
    """Returns the server's URL. A clone URL is accepted too."""
    url = node_url(text)
    is_clone_url = url.endswith(".git") and url.count("/") >= 4
    return url.rsplit("/", 2)[0] if is_clone_url else url


def _read_token(url: str) -> str:
    if not sys.stdin.isatty():
        data = read_limited(sys.stdin.buffer, "standard input")
        text = decode(data, "standard input", errors="replace")
    else:
        text = os.environ.get(TOKEN_VARIABLE) or getpass.getpass(f"Token for {url}: ")
    token = clean_token(text or os.environ.get(TOKEN_VARIABLE, ""), "the input")
    if token:
        return token
    raise CommandError(
        "no token given; an admin can create one with: gitquorum token create laptop --user NAME",
        Exit.USAGE,
    )


def _describe(who: WhoAmI) -> str:
    details = ["cluster admin" if who["cluster_admin"] else f"token scope: {who['may']}"]
    if who["ends"]:
        details.append(f"expires {who.get('expires_at') or who['ends']}")
    if who.get("refs"):
        details.append(f"writes only {' '.join(who['refs'])}")
    return f"{who['name']} ({', '.join(details)})"


@contextmanager
def fetched_ca(url: str, given: str) -> Iterator[Path]:
    """Yields a temporary file with the CA's certificates. No credential is sent.
    Raises ``CommandError`` and ``NodeSilent``."""
    digits = given.lower().removeprefix("sha256:").replace(":", "")
    if not re.fullmatch("[0-9a-f]{64}", digits) or not url.startswith("https:"):
        raise CommandError(
            "--ca-fingerprint needs an https:// URL, and sha256: with all 64 digits after it",
            Exit.USAGE,
        )
    pinned = _authorities(url, verify=False).get(f"sha256:{digits}")
    if pinned is None:
        raise CommandError(
            f"the CA of {url} has another fingerprint, so no token was sent; "
            "gitquorum setup on a node prints the right one"
        )
    with TemporaryDirectory() as folder:
        file = Path(folder, "ca.pem")
        file.write_text(pinned)
        # During a rotation, the verified node also vouches for the second CA.
        with trust.trusting(file):
            published = _authorities(url, verify=True)
            file.write_text("".join(published.values()) or pinned)
        yield file


def _authorities(url: str, *, verify: bool) -> dict[str, str]:
    """Returns the certificates by fingerprint.
    Each is encoded again, so that it holds nothing but what was hashed."""
    answer = request(url, "GET", "/-/ca", unknown=True, verify=verify)
    with suppress(KeyError, TypeError, ValueError, AttributeError):
        certificates = [
            ssl.DER_cert_to_PEM_cert(ssl.PEM_cert_to_DER_cert(each))
            for each in answer.body_as(Authorities)["certificates"]
        ]
        if certificates:
            return {trust.fingerprint_of(each): each for each in certificates}
    raise CommandError(f"{url} publishes no CA of its own; omit --ca-fingerprint, or use --ca-file")
