"""What only the browser writes: forms that are sent twice, and resolved threads.

These steps have their own random numbers, so they do not change which other steps a seed takes.
"""

import random
from dataclasses import dataclass

from node.protocol.model.names import RepositoryName
from node.records.access.rules import AccessRefused
from node.records.pulls.errors import AlreadyWritten, PullAbsent
from node.service.pulls.writes import Caller
from node.service.read.reads import Consistency
from tests.stateful.pulls.model import Person, Request
from tests.stateful.pulls.oracle import require
from tests.support.github import WEB

SHARE = 0.25
"""How often one of these steps follows another step."""


@dataclass
class Thread:
    request: Request
    id: int
    authors: dict
    """The author of each comment that is left."""
    subject: tuple
    """The ``subject_type`` and the path."""
    resolution: tuple | None = None
    """Whether it is resolved, and the login of that time."""


@dataclass
class Form:
    key: str
    by: Person
    request: Request
    write: object
    """Takes a ``Caller``."""
    receipt: object = None


class Forms:
    def __init__(self, scenario, seed):
        self.s = scenario
        self.random = random.Random(f"forms {seed}")
        self.service = scenario.team.site.service
        self.name = RepositoryName.parse(WEB)
        self.threads = []
        self.written = []
        self.count = 0

    async def take_a_step(self):
        if self.s.request is None or self.random.random() >= SHARE:
            return
        steps = [self.begin_a_thread, self.comment]
        if self.threads:
            steps += [self.reply, self.resolve, self.resolve, self.resolve, self.delete]
        if self.written:
            steps += [self.send_again, self.send_again]
        step = self.random.choice(steps)
        self.s.trace.append(step.__name__)
        await step(self.random.choice(self.s.model.people))
        await self.check()

    async def begin_a_thread(self, person):
        s = self.s
        path = f"pulls/{s.request.number}"
        if s.request.state != "open" or not all(s.tips):
            return
        files = await s.team.ada.get(f"{path}/files?names_only=1")
        kind = self.random.choice(("line", "file"))
        names = [each["filename"] for each in files if kind == "file" or each.get("patch")]
        if not names:
            return
        body = {"body": "Why?", "commit_id": s.tips[1], "path": names[0], "subject_type": kind}
        if kind == "line":
            body["position"] = 1
        answer = await s.send(person, "POST", f"{path}/comments", body, must=not person.is_disabled)
        if answer:
            s.model.note_write(s.request)
            first = answer.json["id"]
            self.threads.append(Thread(s.request, first, {first: person}, (kind, names[0])))

    async def comment(self, person):
        request = self.s.request
        reviews = self.service.pulls.reviews
        await self._send(person, request, lambda by: reviews.comment(by, request.number, "Yes."))

    async def reply(self, person):
        thread = self.random.choice(self.threads)
        to = self.random.choice(list(thread.authors))
        reviews = self.service.pulls.reviews
        number = thread.request.number
        form = await self._send(
            person, thread.request, lambda by: reviews.reply(by, number, to, "So.")
        )
        if form:
            thread.authors[form.receipt.id] = person

    async def resolve(self, person):
        thread = self.random.choice(self.threads)
        comment = self.random.choice(list(thread.authors))
        was_resolved = bool(thread.resolution and thread.resolution[0])
        is_resolved = not was_resolved if self.random.random() < 0.8 else was_resolved
        form = await self._send(
            person,
            thread.request,
            lambda by: self.service.pulls.reviews.resolve(by, comment, is_resolved),
            may=person.may_write or thread.authors.get(thread.id) is person,
            changes=is_resolved != was_resolved,
        )
        if form and is_resolved != was_resolved:
            thread.resolution = is_resolved, person.login
            self.s.counts["thread: resolved" if is_resolved else "thread: reopened"] += 1

    async def delete(self, _person):
        thread = self.random.choice(self.threads)
        comment = self.random.choice(list(thread.authors))
        reviews = self.service.pulls.reviews
        await self._send(
            self.s.admin, thread.request, lambda by: reviews.delete_comment(by, comment, "line")
        )
        del thread.authors[comment]
        if not thread.authors:
            self.threads.remove(thread)

    async def send_again(self, _person):
        """Any number of other writes may have followed the first."""
        form = self.random.choice(self.written[-20:])
        if form.by.is_disabled:
            return
        before = await self._record(form.request)
        receipt = None
        try:
            await form.write(await self.caller(form))
        except AlreadyWritten as earlier:
            receipt = earlier.receipt
        except AccessRefused, PullAbsent:
            pass
        require(receipt == form.receipt, "a form that is sent again gets its first answer")
        require(await self._record(form.request) == before, "a form writes once")
        self.s.counts["form: sent again"] += 1

    async def _send(self, person, request, write, *, may=True, changes=True):
        """Returns the form unless it is refused."""
        self.count += 1
        form = Form(f"key-{self.count}", person, request, write)
        may = may and not person.is_disabled
        try:
            written = await write(await self.caller(form))
        except AccessRefused as refused:
            require(not may, f"{person.login} must not be refused: {refused}")
            return None
        require(may, f"{person.login} must be refused")
        require(changes == bool(written.outcome), "a form writes exactly if it changes something")
        form.receipt = written.receipt
        if changes:
            self.s.model.note_write(request)
            self.written.append(form)
        return form

    async def caller(self, form):
        name = next(name for name, person in self.s.people.items() if person is form.by)
        by = await self.service.access.credential(self.s.team.tokens[name])
        return Caller(await self.service.access.resolve(self.name, by), by, key=form.key)

    async def _record(self, request):
        register = await self.service.reads.read(self.name, Consistency.LINEARIZABLE)
        return (await self.service.pulls.reader.store.get(register, request.number)).pull

    async def check(self):
        for request in self.s.model.requests:
            threads = [each for each in self.threads if each.request is request]
            expected = {each.id: each.resolution for each in threads if each.resolution}
            stored = (await self._record(request)).resolutions
            found = {each.thread: (each.is_resolved, each.by) for each in stored}
            require(found == expected, f"the resolutions are {expected}, not {found}")
        await self._check_subjects()

    async def _check_subjects(self):
        """A comment keeps its subject. One about a file is current while the diff has that file."""
        s = self.s
        threads = [each for each in self.threads if each.request is s.request]
        if not threads or s.request.state != "open" or not all(s.tips):
            return
        path = f"pulls/{s.request.number}"
        comments = await s.team.ada.get(f"{path}/comments?per_page=100")
        expected = {each: thread.subject for thread in threads for each in thread.authors}
        found = {each["id"]: (each["subject_type"], each["path"]) for each in comments}
        require(found == expected, f"the comments are about {expected}, not {found}")

        on_files = [each for each in comments if each["subject_type"] == "file"]
        if not on_files or not s.git.merge_bases(*s.tips):
            return
        files = await s.team.ada.get(f"{path}/files?per_page=100&names_only=1")
        names = {each["filename"] for each in files}
        for each in on_files:
            is_current = each["line"] is not None
            require(is_current == (each["path"] in names), f"{each['path']}: {is_current=}")
            s.counts["file comment: current" if is_current else "file comment: outdated"] += 1
