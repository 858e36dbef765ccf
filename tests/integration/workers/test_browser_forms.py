"""Pages use only browser-compatible charset labels and image URLs."""

from node.workers.charsets import charset_of, decode
from node.workers.html.markup.targets import Targets
from node.workers.links import Links


def test_thai_text_gets_its_charset_label_from_the_encoding_standard():
    text = "ภาษาไทยเป็นภาษาราชการของประเทศไทย"
    raw = text.encode("cp874")
    assert (charset_of(raw), decode(raw)) == ("windows-874", text)


def test_an_image_may_come_from_another_branch_as_on_github():
    targets = Targets(None, "", Links("acme/web"), ".")
    assert targets.address("../../raw/assets/logo.png", "raw") == "/acme/web/raw/assets/logo.png"
