"""``gitquorum ssh known-hosts | rotate``: shows the cluster's host keys, and replaces them.

A rotation writes the file of each node whose folder is here. Nodes read it again within a second.
"""

import os
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from node.command.client import NodeSilent, at_once, get
from node.command.local.home import Home, write_private_text
from node.command.output import CommandError, Exit, Output
from node.config import Config
from node.crypto.host_keys import PAIR, HostKey, new_pair, read_host_keys
from node.crypto.keys import KeyRefused


def known_hosts(urls: Sequence[str], output: Output) -> list[str]:
    """Only these lines go to stdout. A node that does not answer is left out, with a warning."""
    lines: dict[str, None] = {}
    answers = at_once(_ask, urls)
    for url, answer in zip(urls, answers, strict=True):
        if isinstance(answer, str):
            output.warning(f"{url} is left out: {answer}")
        else:
            lines |= dict.fromkeys(answer)
    if not lines:
        raise CommandError("no node returned its host keys; see: gitquorum status", Exit.UNAVAILABLE)
    if output.as_json:
        output.result(list(lines))
    else:
        sys.stdout.write("".join(f"{line}\n" for line in lines))
    return list(lines)


def begin(home: Home, output: Output) -> None:
    files, keys = _files_and_keys(home)
    if len(keys) > len(PAIR):
        raise CommandError("a rotation is in progress; to complete it: gitquorum ssh rotate --finish")
    done = (
        "new host keys are announced beside the old ones\n"
        "OpenSSH stores them by itself if it knows the cluster by one name; all other clients need: gitquorum ssh known-hosts"
    )
    then = "in 30 days, run: gitquorum ssh rotate --finish"
    _write(home, files, "".join(key.private for key in keys) + new_pair(), output, done, then)


def finish(home: Home, output: Output) -> None:
    """S8 would close the port of a node that has never had the new keys."""
    files, keys = _files_and_keys(home)
    if not (new := keys[len(PAIR) :]):
        raise CommandError("no rotation is in progress; to start one: gitquorum ssh rotate")
    nodes = home.load().nodes
    for node, lines in zip(nodes, at_once(_ask, [node.url for node in nodes]), strict=True):
        if not isinstance(lines, str) and not any(line.endswith(new[0].public) for line in lines):
            raise CommandError(f"{node.id} does not announce the new keys: copy {files[0]} to it, and wait 30 days")
    then = "a client that has not stored the new ones needs: ssh-keygen -R HOST, and the lines of: gitquorum ssh known-hosts"
    _write(home, files, "".join(key.private for key in new), output, "the old host keys are dropped", then)


def replace(home: Home, output: Output, confirm: Callable[[str], bool]) -> None:
    files = _files(home)
    if any(file.exists() for file in files) and not confirm(
        "Replace the host keys? Every client warns that they have changed."
    ):
        raise CommandError("the host keys are unchanged")
    then = "on each client: ssh-keygen -R HOST, and add the lines of: gitquorum ssh known-hosts"
    _write(home, files, new_pair(), output, "the host keys are new", then)


def _ask(url: str) -> list[str] | str:
    """A node's lines, or why it has none."""
    try:
        answer = get(url, "/-/ssh")
    except NodeSilent as error:
        return str(error)
    lines: list[str] = answer.body.get("known_hosts", [])
    return lines or ("SSH is off; ssh_port turns it on" if answer.ok else answer.reason)


def _files(home: Home) -> list[Path]:
    return [Config.from_file(node.config).ssh_host_keys for node in home.load().nodes if node.config.is_file()]


def _files_and_keys(home: Home) -> tuple[list[Path], tuple[HostKey, ...]]:
    files = _files(home)
    try:
        keys, *others = map(read_host_keys, files)
    except KeyRefused as error:
        raise CommandError(str(error)) from error
    for file, other in zip(files[1:], others, strict=True):
        if other != keys:
            raise CommandError(f"{file} is not the same as {files[0]}: copy the right one over the other")
    return files, keys


def _write(home: Home, files: Sequence[Path], text: str, output: Output, done: str, then: str) -> None:
    for file in files:
        owner = (file if file.exists() else file.parent).stat()
        write_private_text(file, text)
        if os.geteuid() == 0:  # the node may run as another user
            os.chown(file, owner.st_uid, owner.st_gid, follow_symlinks=False)
    others = [node.id for node in home.load().nodes if not node.config.is_file()]
    copy = [f"now copy {files[0]} to {', '.join(others)}, with its owner and mode; no restart is needed"] if others else []
    result: dict[str, Any] = {"written": list(map(str, files)), "copy_to": others}
    output.result(result, "\n".join([done, *copy, then]))
