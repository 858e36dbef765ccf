"""The changes of a build farm: each push starts five jobs, and each job has a token and two
statuses. Repositories are repacked as often as a node repacks them.

The rate is constant, so a longer history begins earlier and has the same last week. It also has the
same live data, because all refs are deleted and swept ``LIVE_DAYS`` before the end. Swept objects
and replaced packs would be gone by now, so they are never built, and their names are random. Every
old access record exists.
"""

import random
import struct
import subprocess
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from hashlib import sha1
from pathlib import Path

import msgspec
from msgspec import structs

from node.cli.client.disk_lists import ReadBlobs
from node.cli.diagnose.drill.push import commit
from node.protocol.model.change import Change, ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import DEFAULT_HEAD, Register
from node.protocol.model.times import Now
from node.records.access.credentials.new_tokens import TokenRequest, new_token
from node.records.access.protection.reporters import ReportedRights
from node.records.access.records import ACCESS_REPOSITORY, SYSTEM, RepositoryRecord, encode, tag_of
from node.records.catalog.repositories import decode_entry, entry_tag
from node.service.metadata.commits import PackBuilder
from node.service.metadata.edits import Attempt
from node.service.metadata.statuses import Status, adding
from tests.support.cluster.harness import git_environment
from tests.support.cluster.idle_records import _measured

OWNER = "farm"
DAY_MS = 86_400_000
PER_DAY = 456
"""At this rate, 500,000 changes take three years."""
LIVE_DAYS = 15
JOBS_PER_PUSH = 5
PACKS_MAX = 128
ACCESS = ACCESS_REPOSITORY.key


class FarmChanges:
    """Builds the changes, and leaves the remaining packs in bare repositories below ``folder``."""

    def __init__(
        self, access: Register, others: Sequence[Register], read: ReadBlobs, folder: Path
    ) -> None:
        self.registers = {each.repository: each for each in (access, *others)}
        self._names = [each.repository for each in others]
        self._folder = folder
        self._chance = random.Random(1)
        self._at_ms = 0
        self._is_live = False
        self._first_packs = set(access.packs)

        oids = {name: access.refs[entry_tag(name)].oid for name in self._names}
        blobs = read(set(oids.values()))
        self._entries = {name: decode_entry(blobs[oid]) for name, oid in oids.items()}
        self._tokens = defaultdict(dict)
        self._logs = {}
        self._blobs = defaultdict(list)
        """All contents of each tag. In this order, git stores each as a delta of the one before."""
        self._packs = defaultdict(list)

    def changes(self, count: int, per_day: float, end_ms: int) -> Iterator[Change]:
        per_push = 1 + 3 * JOBS_PER_PUSH
        for left in range(count // per_push, 0, -1):
            days = left * per_push / per_day
            self._at_ms = max(self._at_ms, end_ms - round(days * DAY_MS))
            if days <= LIVE_DAYS and not self._is_live:
                for name in self._names:
                    yield from self._swept(name)
                self._is_live = True
            name = self._names[left % len(self._names)]
            yield self._push(name)
            for job in range(JOBS_PER_PUSH):
                token = f"job-{left}-{job}"
                yield self._token(name, token)
                for state in ("pending", "success"):
                    yield self._status(name, token, f"ci/test-{job}", state)
            for each in (name, ACCESS):
                if len(self.registers[each].packs) >= PACKS_MAX:
                    yield self._repack(each, self._gone_pack())
        for name in self.registers:
            yield self._repack(name, self._stored_pack(name))

    def _push(self, name: str) -> Change:
        tip = self._hex(20)
        if self._is_live:
            tip, pack = commit(self._tip(name, DEFAULT_HEAD), f"Work of {self._at_ms}\n")
            self._packs[name].append(pack)
        return self._update(name, f"{OWNER}/laptop", {DEFAULT_HEAD: tip})

    def _token(self, name: str, token: str) -> Change:
        actor = f"{OWNER}/scheduler"
        now = Now.exactly(self._at_ms).best
        wish = TokenRequest(name, token, "write", days=None, rotate=False, minutes=60)
        tokens = {key: each for key, each in self._tokens[name].items() if not each.ended(now)}
        tokens[token] = new_token(wish, self._hex(32), None, actor, now)
        self._tokens[name] = tokens
        entry = self._entries[name]
        self._entries[name] = structs.replace(entry, revision=entry.revision + 1)

        tags = {
            tag_of(name): encode(RepositoryRecord(tokens=tokens)),
            entry_tag(name): msgspec.json.encode(self._entries[name]),
        }
        for tag, blob in tags.items():
            self._blobs[tag].append(blob)
        oids = {tag: ObjectFormat.SHA1.oid_of(b"blob", blob) for tag, blob in tags.items()}
        return self._update(ACCESS, actor, oids)

    def _status(self, name: str, token: str, context: str, state: str) -> Change:
        actor = f"{name}/{token}"
        url = f"https://ci.example.org/{token}"
        rights = ReportedRights(is_admin=False, groups=())
        tested = self._tip(name, DEFAULT_HEAD)
        edit = adding(Status(tested, state, context, None, url, actor, rights=rights))
        if not self._is_live:
            return self._update(name, actor, {edit.ref: self._hex(20)})

        builder = PackBuilder(ObjectFormat.SHA1, self._at_ms)
        attempt = Attempt(self.registers[name], builder, Now.exactly(self._at_ms))
        tip = edit.apply(self._logs.get((name, edit.ref)), attempt).tip
        self._logs[name, edit.ref] = tip
        self._packs[name].append(builder.finish([tip])[1].pack)
        return self._update(name, actor, {edit.ref: tip.oid})

    def _swept(self, name: str) -> Iterator[Change]:
        if not self.registers[name].refs:
            return
        yield self._update(name, SYSTEM, dict.fromkeys(self.registers[name].refs, ZERO_OID))
        yield self._next(name, ChangeKind.MARK, keeps_from=self.registers[name].position.version)
        yield self._repack(name, self._gone_pack(), ChangeKind.SWEEP)

    def _update(self, name: str, actor: str, oids: dict[str, str]) -> Change:
        updates = tuple(RefUpdate(ref, self._tip(name, ref), oid) for ref, oid in oids.items())
        packs = (self._gone_pack(),)
        return self._next(name, ChangeKind.UPDATE, actor, updates=updates, packs=packs)

    def _repack(self, name: str, pack: PackRef, kind: ChangeKind = ChangeKind.PACK) -> Change:
        replaces = tuple(sorted(set(self.registers[name].packs) - self._first_packs))
        return self._next(name, kind, packs=(pack,), replaces=replaces)

    def _next(self, name: str, kind: ChangeKind, actor: str = SYSTEM, **fields) -> Change:
        register = self.registers[name]
        self._at_ms += 1
        txn = f"{datetime.fromtimestamp(self._at_ms / 1000, UTC):%Y%m%d}-{self._hex(10)}"
        node = self._chance.choice(register.voters.nodes)
        request = Request(txn, actor, node, self._at_ms, marked=register.marked, **fields)
        parts = (name, register.position, kind, (request,))
        after = register._after(Change(*parts), register.position)
        change = Change(*parts, value=after.value)
        self.registers[name] = replace(after, position=change.position)
        return change

    def _tip(self, name: str, ref: str) -> str:
        found = self.registers[name].refs.get(ref)
        return found.oid if found else ZERO_OID

    def _hex(self, size_bytes: int) -> str:
        return self._chance.randbytes(size_bytes).hex()

    def _gone_pack(self) -> PackRef:
        size_bytes = self._chance.randrange(300, 900)
        return PackRef(f"pack-{self._hex(20)}", self._hex(32), size_bytes, self._hex(32), 1128)

    def _stored_pack(self, name: str) -> PackRef:
        """Writes one pack with all objects that the farm has left in this repository."""
        folder = self._folder / f"{name}.git"
        folder.mkdir(parents=True)

        def git(*arguments: str, stdin: bytes = b"") -> bytes:
            settings = ("-c", "fastimport.unpackLimit=0", "-c", "pack.writeReverseIndex=false")
            command = ["git", *settings, *arguments]
            return subprocess.check_output(command, input=stdin, cwd=folder, env=git_environment())

        git("init", "--quiet", "--bare")
        if name == ACCESS:
            blobs = (blob for contents in self._blobs.values() for blob in contents)
            stream = b"".join(b"blob\ndata %d\n%b\n" % (len(blob), blob) for blob in blobs)
            git("fast-import", "--quiet", stdin=stream)
        else:
            git("unpack-objects", "-q", stdin=_concatenated(self._packs[name]))
            oids = git("cat-file", "--batch-all-objects", "--batch-check=%(objectname)")
            git("pack-objects", "-q", "objects/pack/pack", stdin=oids)
        (path,) = folder.glob("objects/pack/*.pack")
        return PackRef(path.stem, *_measured(path), *_measured(path.with_suffix(".idx")))


def _concatenated(packs: Sequence[bytes]) -> bytes:
    """Joins packs that have no deltas."""
    count = sum(int.from_bytes(pack[8:12]) for pack in packs)
    content = b"PACK" + struct.pack(">II", 2, count) + b"".join(pack[12:-20] for pack in packs)
    return content + sha1(content).digest()
