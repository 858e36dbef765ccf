"""Reads the source repository of an import, with stock git and the user's own settings and
passwords."""

import os
import re
import subprocess
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import unquote, urlsplit

from node.cli.client.errors import CommandError
from node.cli.client.git import NO_GIT, settings_environment
from node.cli.client.sending.local import ERROR_BYTES_MAX, LocalRepository
from node.cli.importing.selection import Selection
from node.protocol.model.default_branch import choose_default
from node.protocol.model.ids import RefName
from node.storage.files import remove_tree

Settings = Sequence[tuple[str, str]]

_LOCATIONS = frozenset(
    {
        "GIT_DIR",
        "GIT_WORK_TREE",
        "GIT_INDEX_FILE",
        "GIT_OBJECT_DIRECTORY",
        "GIT_COMMON_DIR",
        "GIT_NAMESPACE",
    }
)
"""These environment variables would redirect git to another repository.
Git sets some of them when it runs hooks."""


@dataclass(frozen=True, slots=True)
class Remote:
    """A repository that git reads. Methods raise ``CommandError``."""

    url: str
    settings: Settings = ()
    """The settings are passed in git's environment, where ``ps`` does not show them."""
    quiet: bool = False
    """If true, git neither prompts nor prints, and the end of its output becomes part of the
    error."""
    retry: Callable[[int], bool] = lambda failures: False
    """Decides whether to repeat a failed listing or clone. It may wait before it returns."""

    def listing(self, *patterns: str) -> str:
        return self._repeating("ls-remote", "--symref", "--", self.url, *patterns)

    def resolved(self) -> str:
        """Returns the URL after git's ``insteadOf`` settings."""
        return self.git("ls-remote", "--get-url", "--", self.url).strip()

    def credentials(self, url: str) -> tuple[str, str]:
        """Returns the user name and the password that git has for a URL, without asking the user.
        Either may be empty."""
        try:
            options = ("-c", "credential.interactive=false")
            found = replace(self, quiet=True).git(
                "credential", "fill", options=options, given=f"url={url}\n\n"
            )
        except CommandError:
            return unquote(urlsplit(url).username or ""), ""
        values = dict(line.partition("=")[::2] for line in found.split("\n"))
        return values.get("username", ""), values.get("password", "")

    def trusted_ca(self, url: str) -> str:
        """Returns the certificates that git was told to trust for a URL, as PEM."""
        try:
            file = os.environ.get("GIT_SSL_CAINFO") or replace(self, quiet=True).git(
                "config", "--type=path", "--get-urlmatch", "http.sslCAInfo", shown(url)
            )
            return Path(file.removesuffix("\n")).read_text(encoding="ascii", errors="ignore")
        except CommandError, OSError:
            return ""

    def clone(self, copy: Path, patterns: Iterable[str] = ()) -> None:
        """Creates a bare clone with branches, tags and the refs that match ``patterns``.
        It replaces an existing ``copy``."""
        new = copy.with_suffix(".new")
        remove_tree(new)
        others = [f"--config=remote.origin.fetch=+{pattern}:{pattern}" for pattern in patterns]
        # Without --no-local, git would copy a local repository file by file.
        arguments = "--bare", "--no-local", "--template=", *others, "--", self.url, str(new)
        self._repeating("clone", *arguments, options=("-c", "clone.defaultRemoteName=origin"))
        # The URL may contain a password.
        LocalRepository(new).run("config", "--remove-section", "remote.origin")
        remove_tree(copy)
        new.rename(copy)

    def fetch(self, copy: Path, refspecs: Iterable[str]) -> None:
        options = (
            f"--git-dir={copy}",
            "-c",
            "gc.autoDetach=false",
            "-c",
            "maintenance.autoDetach=false",
        )
        # Without --update-shallow, git would skip the refs of a shallow source, and still succeed.
        self.git(
            "fetch",
            "--prune",
            "--no-tags",
            "--update-shallow",
            "--no-recurse-submodules",
            "--",
            self.url,
            *refspecs,
            options=options,
        )

    def _repeating(self, command: str, *arguments: str, options: Sequence[str] = ()) -> str:
        failures = 0
        while True:
            try:
                return self.git(command, *arguments, options=options)
            except CommandError:
                failures = failures + 1
                if not self.retry(failures):
                    raise

    def git(
        self,
        command: str,
        *arguments: str,
        options: Sequence[str] = (),
        settings: Settings = (),
        given: str | None = None,
    ) -> str:
        """Returns git's output.
        Unless ``quiet`` is set, progress and prompts stay on the terminal."""
        kept = {name: value for name, value in os.environ.items() if name not in _LOCATIONS}
        if any(name.endswith(".sslCAInfo") for name, _ in self.settings):
            kept.pop("GIT_SSL_CAINFO", None)  # git prefers this variable to any setting
        kept |= settings_environment([*self.settings, *settings], kept) | (
            {"GIT_TERMINAL_PROMPT": "0"} if self.quiet else {}
        )
        try:
            done = subprocess.run(
                ["git", *options, command, *arguments],
                env=kept,
                input=given,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE if self.quiet else None,
                encoding="utf-8",
                errors="surrogateescape",
                check=False,
            )
        except FileNotFoundError as error:
            raise CommandError(NO_GIT) from error
        if done.returncode:
            reason = (
                f": {' '.join(shown(done.stderr)[-ERROR_BYTES_MAX:].split())}"
                if self.quiet
                else ", for the reason above"
            )
            raise CommandError(f"git {command} failed{reason}")
        return done.stdout


def branch_in(listing: str) -> str | None:
    """Returns the default branch from ``git ls-remote --symref`` output.
    Falls back to a branch that matches HEAD's commit."""
    refs = {}
    pointed = None
    for line in filter(None, listing.split("\n")):
        value, _, ref = line.partition("\t")
        if value.startswith("ref: ") and ref == "HEAD":
            pointed = value.removeprefix("ref: ")
        else:
            refs[ref] = value
    if pointed in refs:
        return pointed
    same = [
        RefName(ref)
        for ref, oid in refs.items()
        if ref.startswith("refs/heads/") and oid == refs.get("HEAD")
    ]
    return choose_default(same) or min(same, default=None)


def download(source: Remote, copy: Path, selection: Selection) -> dict[str, str]:
    """Creates or updates the local copy, and returns the selected refs with their values."""
    patterns = ["refs/heads/*", "refs/tags/*", *selection.patterns]
    if not (
        copy.exists()
        and _fetched(
            source, copy, [*(f"+{each}:{each}" for each in patterns), *selection.exclusions]
        )
    ):
        source.clone(copy, selection.patterns)
    if (copy / "shallow").exists():
        remove_tree(copy)
        raise CommandError(
            "the source is a shallow clone; run git fetch --unshallow there, or import its origin"
        )
    # Filter the refs, because an earlier run may have fetched other namespaces into the copy.
    namespaces = tuple(pattern.removesuffix("*") for pattern in patterns)
    return {
        ref: oid
        for ref, oid in LocalRepository(copy).refs().items()
        if ref.startswith(namespaces) and selection.accepts(ref)
    }


def _fetched(source: Remote, copy: Path, refspecs: Sequence[str]) -> bool:
    """Returns whether the fetch succeeded.
    A failure is not fatal, because a killed run may just have left lock files."""
    try:
        source.fetch(copy, refspecs)
    except CommandError:
        return False
    return True


def shown(text: str) -> str:
    """Strips credentials from URLs, because CI logs are retained."""
    return re.sub(r"(?<=://)[^/\s]*@", "", text)
