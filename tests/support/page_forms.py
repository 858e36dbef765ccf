"""Fills in and sends a page's form, as a browser without scripts does."""

from collections import defaultdict
from html.parser import HTMLParser
from urllib.parse import urlencode, urljoin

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
        self.files = None
        self.choices = []
        self.controls = []
        self._form = {"action": "", "fields": {}}
        self._forms_by_id = defaultdict(lambda: {"action": "", "fields": {}})
        self._field = None
        self._select = None
        self._control = None
        self.feed(self.html.partition("<main")[2].partition("</main>")[0].partition("<template")[0])
        self._printed = dict(self.fields)

    @classmethod
    async def open(cls, visitor, address):
        return cls(visitor, address, await visitor.get(address.partition("#")[0]))

    def handle_starttag(self, tag, attrs):
        given = dict(attrs)
        if tag == "form":
            self._form = self._forms_by_id[given["id"]] if "id" in given else {"fields": {}}
            self._form["action"] = given.get("action", "")
        elif tag == "input" and "form" in given and given.get("type") == "search":
            self._forms_by_id[given["form"]]["fields"][given["name"]] = given["value"]
        elif tag == "input" and given.get("type") == "file":
            self.files = {}
        elif tag == "input" and given.get("type") == "radio":
            self.choices.append(given["value"])
            if "checked" in given:
                self._print(given["name"], given["value"])
        elif tag == "input":
            is_sent = given.get("type") != "checkbox" or "checked" in given
            self._print(given["name"], given.get("value", "") if is_sent else "")
        elif tag == "textarea":
            self._field = given["name"]
            self._print(self._field, "")
        elif tag == "select":
            self._select = given["name"]
        elif tag == "option" and ("selected" in given or self._select not in self._form["fields"]):
            self._print(self._select, given["value"])
        elif tag in ("button", "a"):
            form = self._forms_by_id[given["form"]] if "form" in given else self._form
            self._control = given | {"label": given.get("aria-label", ""), "form": form}
            self.controls.append(self._control)

    def _print(self, name, value):
        self.fields[name] = self._form["fields"][name] = value

    def handle_data(self, data):
        if self._field:
            self._print(self._field, self.fields[self._field] + data.removeprefix("\n"))
        if self._control and "aria-label" not in self._control:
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
        form = control["form"]
        address = urljoin(self.address, control.get("formaction", form["action"])).partition("#")[0]
        typed = {
            name: text for name, text in self.fields.items() if text != self._printed.get(name)
        }
        pressed = {control["name"]: control.get("value", "")} if "name" in control else {}
        if form is self._forms_by_id["diff-view"]:
            query = urlencode(form["fields"] | pressed)
            return await self.open(self.visitor, urljoin(self.address, f"?{query}"))
        fields = form["fields"] | typed | pressed
        answer = await self.visitor.post(address, fields, files=self.files or None)
        if answer.status == 303:
            return await self.open(self.visitor, answer.headers["location"])
        return FormPage(self.visitor, address, answer)


async def visit(team, name, address):
    """Opens a page as one of the team's accounts, or as a guest."""
    visitor = team.site.stranger()
    if name:
        await visitor.post("/-/sign-in", {"token": team.tokens[name]})
    return await FormPage.open(visitor, address)
