"""A work tree of stock git, which exchanges objects with an in-process site over smart HTTP."""

import os
import re
import subprocess

from tests.support.asgi import ask
from tests.support.github import WEB
from tests.support.in_process.git_server import CLIENT_ENVIRONMENT

ZERO = "0" * 40
_BRANCHES = "refs/heads/"
# The server dates its commits by the clock, and git expects no commit to be older than its parent.
_ENVIRONMENT = {name: value for name, value in CLIENT_ENVIRONMENT.items() if "_DATE" not in name}


class Clone:
    """Methods that reach the site take the ``Api`` of an account."""

    def __init__(self, folder):
        self.folder = folder
        folder.mkdir()
        self.git("init", "--quiet")
        self.git("config", "core.fsync", "none")
        self.git("config", "gc.auto", "0")
        self.git("config", "maintenance.auto", "false")

    def run(self, *words, stdin=b"", exit_codes=(0,)):
        done = subprocess.run(
            ["git", *words],
            cwd=self.folder,
            env=os.environ | _ENVIRONMENT,
            input=stdin,
            capture_output=True,
            check=False,
        )
        assert done.returncode in exit_codes, (words, done.returncode, done.stderr)
        return done

    def git(self, *words, **options):
        return self.run(*words, **options).stdout.decode(errors="replace").strip()

    def tree(self, commit):
        return self.git("rev-parse", f"{commit}^{{tree}}")

    def parents(self, commit):
        return self.git("rev-parse", f"{commit}^@").split()

    def merge_bases(self, one, other):
        return self.git("merge-base", "--all", one, other, exit_codes=(0, 1)).split()

    def contains(self, tip, commit):
        done = self.run("merge-base", "--is-ancestor", commit, tip, exit_codes=(0, 1))
        return done.returncode == 0

    async def refs(self, by):
        """Returns the refs that the site advertises, by their full names."""
        listed = await by("GET", f"/{WEB}.git/info/refs?service=git-upload-pack")
        found = re.findall(r"([0-9a-f]{40}) (refs/[^\0\n^]+)[\0\n]", listed.body.decode())
        return {ref: oid for oid, ref in found}

    async def branches(self, by):
        return branches_among(await self.refs(by))

    async def fetch(self, by, wanted, known=()):
        haves = "".join(_line(f"have {oid}\n") for oid in known)
        request = _line(f"want {wanted}\n") + "0000" + haves + _line("done\n")
        answer = await _post(by, "upload-pack", request.encode())
        assert answer.status == 200, answer.body
        self.git("unpack-objects", "-q", stdin=answer.body[answer.body.index(b"PACK") :])

    async def push(self, by, tips, known, prefix=_BRANCHES, options=()):
        """Moves branches, or other refs, from their ``known`` tips, with force. ``None`` deletes.
        Returns the refusal, or an empty string."""
        commands = [
            f"{known.get(branch, ZERO)} {tip or ZERO} {prefix}{branch}"
            for branch, tip in tips.items()
        ]
        commands[0] += "\0report-status atomic push-options"
        parts = ("".join(map(_line, lines)) for lines in (commands, options))
        request = "".join(f"{part}0000" for part in parts).encode()
        if any(tips.values()):
            revisions = [*filter(None, tips.values()), *(f"^{oid}" for oid in known.values())]
            listed = "\n".join([*revisions, ""]).encode()
            request += self.run("pack-objects", "-q", "--revs", "--stdout", stdin=listed).stdout
        answer = await _post(by, "receive-pack", request)
        assert answer.status < 500, answer.body
        said = answer.body.decode(errors="replace")
        is_accepted = all(f"ok {prefix}{branch}\n" in said for branch in tips)
        return "" if is_accepted else f"{answer.status} {said}"


def branches_among(refs):
    return {
        ref.removeprefix(_BRANCHES): oid for ref, oid in refs.items() if ref.startswith(_BRANCHES)
    }


def _line(text):
    return f"{len(text) + 4:04x}{text}"


async def _post(by, service, body):
    headers = by.headers | {"Content-Type": f"application/x-git-{service}-request"}
    return await ask(by.app, "POST", f"/{WEB}.git/git-{service}", body, headers)
