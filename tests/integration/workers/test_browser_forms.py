"""Pages use only browser-compatible charset labels and image URLs."""

from node.workers.charsets import charset_of, decode
from node.workers.html.markup.targets import Targets
from node.workers.links import Links


def test_thai_text_gets_a_charset_label_that_browsers_know():
    text = "ภาษาไทยเป็นภาษาราชการของประเทศไทย"
    raw = text.encode("cp874")
    assert (charset_of(raw), decode(raw)) == ("windows-874", text)


def test_a_relative_image_url_can_point_to_another_branch():
    targets = Targets(None, "", Links("acme/web"), ".")
    assert targets.address("../../raw/assets/logo.png", "raw") == "/acme/web/raw/assets/logo.png"
