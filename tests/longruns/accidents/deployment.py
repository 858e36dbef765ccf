"""Drives a local cluster as its operator and clients would: through commands, HTTP requests and the
cluster's files."""

import io
import json
import re
import shlex
import shutil
import time
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from functools import cache
from unittest.mock import patch

import typer.main

from api.git.pkt import FLUSH_PKT, pkt
from node.__main__ import main
from node.cli.client import rest
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import processes
from node.protocol.model.ids import ZERO_OID
from node.records.access.packs import packed

_parser = cache(typer.main.get_command)
"""Cached, because building the parser takes longer than most commands."""


class Violation(AssertionError):
    """The cluster has misbehaved, or doctor's advice has not worked."""


@dataclass(frozen=True)
class Result:
    code: int
    out: str
    err: str

    @property
    def json(self):
        return json.loads(self.out)


@dataclass(frozen=True)
class Refs:
    """The refs advertised by a node at the start of a push."""

    names: frozenset[str]
    """The tag names. A tag that is stored as a conflict ref is listed under its original name."""
    version: int
    at_outpost: bool


class Deployment:
    def __init__(self, home):
        self.home = home
        self.trace = []
        """A log of all actions, which is printed after a failure."""
        self._began_at = time.monotonic()
        self._credentials = CredentialStore(home)

    def record(self, line):
        # The temporary folder differs from run to run.
        line = line.replace(str(self.home.folder.parent), "…")
        self.trace.append(f"{time.monotonic() - self._began_at:7.1f} {line}")

    def found(self, port, *options):
        self.must("up", "--base-port", port, "--broker", "direct", "--admin", "ada", *options)

    def grow(self, total):
        return self.run("up", "--nodes", total).code == 0

    def crash(self, node):
        self.must("kill", node.id)

    def destroy(self, node):
        processes.kill(node)
        shutil.rmtree(node.folder)

    def remove(self, node, via, *, keep_running):
        before = self.home.load()
        if self.run("node", "remove", node.id, "--yes", "--node", via.id).code:
            return False
        if keep_running:
            self.home.save(before)
            self.start(node)
        return True

    def start(self, *nodes):
        """Starts the nodes as a supervisor would, and returns when they are listening or have
        exited."""
        for node in nodes:
            processes.start(node)
        give_up_at = time.monotonic() + 60
        for node in nodes:
            while (
                processes.running(node)
                and self.get(node, "/livez") is None
                and time.monotonic() < give_up_at
            ):
                time.sleep(0.1)

    def close(self):
        self.run("down")

    def doctor(self, rng):
        return self.run("doctor", "--json")

    def take(self, step):
        """Runs one of doctor's commands for another machine, and returns whether that was
        possible."""
        raise Violation(f"a local cluster has no other machine for: {step['command']}")

    def run(self, *arguments):
        return self.paste(
            shlex.join(("gitquorum", "-C", str(self.home.folder), *map(str, arguments)))
        )

    def paste(self, line):
        """Runs a command line as a shell would, but in this process."""
        program, *arguments = shlex.split(line)
        if program != "gitquorum":
            raise Violation(f"not a gitquorum command: {line}")
        out = io.StringIO()
        err = io.StringIO()
        with (
            redirect_stdout(out),
            redirect_stderr(err),
            patch.object(typer.main, "get_command", _parser),
        ):
            code = main(arguments)
        # The command may have removed the node whose key was in use.
        self._credentials = CredentialStore(self.home)
        failure = f": exit {code}: {err.getvalue().strip()[-600:]}" if code else ""
        self.record(f"$ {line.replace(f' -C {self.home.folder}', '')}{failure}")
        return Result(code, out.getvalue(), err.getvalue())

    def must(self, *arguments):
        result = self.run(*arguments)
        if result.code:
            raise Violation(f"gitquorum {' '.join(map(str, arguments))} failed: {result.err}")
        return result

    @property
    def nodes(self):
        return list(self.home.load().nodes)

    def node(self, name):
        return next(node for node in self.nodes if node.id == name)

    @property
    def running(self):
        return [node for node in self.nodes if processes.running(node)]

    def get(self, node, path):
        """Returns the JSON answer, or ``None`` if the request fails."""
        status, _, body = self.request(node, "GET", path)
        return json.loads(body) if status == 200 else None

    def refs(self, node, name):
        """Returns ``Refs``, or the HTTP status if the node refuses.
        The read is linearizable unless an outpost serves it."""
        status, headers, body = self.request(
            node, "GET", f"/{name}.git/info/refs?service=git-upload-pack"
        )
        if status != 200 or b"ERR " in body:
            return status
        names = frozenset(f"refs/{each.decode()}" for each in re.findall(rb"tags/push-\d+", body))
        at_outpost = "X-Gitquorum-Outpost" in headers
        return Refs(
            names,
            int(headers["X-Gitquorum-Outpost-Version" if at_outpost else "X-Gitquorum-Version"]),
            at_outpost,
        )

    def push(self, node, name, ref):
        """Pushes a tag that points to a new blob.
        Returns ``(version, at_outpost)``, or ``None`` if the push fails."""
        pack, oids = packed([ref.encode()])
        body = (
            pkt(f"{ZERO_OID} {oids[ref.encode()]} {ref}\0report-status side-band-64k\n".encode())
            + FLUSH_PKT
            + pack
        )
        kind = {"Content-Type": "application/x-git-receive-pack-request"}
        _, _, report = self.request(node, "POST", f"/{name}.git/git-receive-pack", body, kind)
        if f"ok {ref}\n".encode() not in report:
            self.record(f"push of {ref} to {name} at {node.id} failed: {report[:200]}")
            return None
        return int(
            re.search(rb"version (\d+) committed", report)[1]
        ), b"taken by the outpost" in report

    def _operator(self, node):
        return self._credentials.operator()

    def request(self, node, method, path, body=None, headers=None):
        """Returns the status, the headers and the body. The status is 0 if the node does not
        answer.

        A header that is given as ``None`` is not sent.
        """
        headers = {"Authorization": f"Bearer {self._operator(node)}", **(headers or {})}
        sent = {name: value for name, value in headers.items() if value is not None}
        connection = rest.Connection(node.url, rest.TIMEOUT_S, verify=False)
        try:
            with connection.request(method, path, sent, body) as response:
                return response.status, response.headers, response.read()
        except rest.NodeSilent:
            return 0, {}, b""
        finally:
            connection.close()
