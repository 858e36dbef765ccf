"""Fills in and sends a page's form, as a browser without scripts does."""

from html.parser import HTMLParser
from urllib.parse import urljoin

from tests.support.in_process.site import words


class FormPage(HTMLParser):
    """A page with the fields, buttons and links of its ``main`` element."""

    def __init__(self, visitor, address, answer):
        super().__init__()
        self.visitor = visitor
        self.address = address
        self.status = answer.status
        self.html = answer.body.decode()
        self.words = words(answer)
        self.fields = {}
        self.controls = []
        self._field = None
        self._control = None
        self.feed(self.html.partition("<main")[2].partition("</main>")[0].partition("<template")[0])

    @classmethod
    async def open(cls, visitor, address):
        return cls(visitor, address, await visitor.get(address.partition("#")[0]))

    def handle_starttag(self, tag, attrs):
        given = dict(attrs)
        if tag == "input":
            self.fields[given["name"]] = given.get("value", "")
        elif tag == "textarea":
            self._field = given["name"]
            self.fields[self._field] = ""
        elif tag in ("button", "a"):
            self._control = given | {"label": given.get("aria-label", "")}
            self.controls.append(self._control)

    def handle_data(self, data):
        if self._field:
            self.fields[self._field] += data.removeprefix("\n")
        if self._control:
            self._control["label"] += data.strip()

    def handle_endtag(self, tag):
        if tag == "textarea":
            self._field = None
        elif tag in ("button", "a"):
            self._control = None

    @property
    def labels(self):
        return [each["label"] for each in self.controls]

    def type(self, part, text):
        """Types into the last field whose name has this part."""
        name = part if part in self.fields else [each for each in self.fields if part in each][-1]
        self.fields[name] = text

    async def press(self, label, index=0):
        """Follows a link or presses a button, and returns the next page."""
        control = [each for each in self.controls if each["label"] == label][index]
        if "href" in control:
            return await self.open(self.visitor, urljoin(self.address, control["href"]))
        address = urljoin(self.address, control.get("formaction", "")).partition("#")[0]
        pressed = {control["name"]: control.get("value", "")} if "name" in control else {}
        answer = await self.visitor.post(address, self.fields | pressed)
        if answer.status == 303:
            return await self.open(self.visitor, answer.headers["location"])
        return FormPage(self.visitor, address, answer)
