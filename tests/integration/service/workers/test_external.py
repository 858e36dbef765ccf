"""README formats that are converted by external programs."""

from html import unescape

import pytest

from node.service.workers.html.markup import external, formats
from tests.support.values.ssh import need

DOCUMENTS = {
    "adoc": "= Title\n\n*bold*\n\ninclude::{}[]\n",
    "creole": "= Title =\n\n**bold**\n",
    "mediawiki": "= Title =\n\n'''bold'''\n",
    "org": '* Title\n\n*bold*\n\n#+INCLUDE: "{}"\n',
    "pod": "=head1 Title\n\nB<bold>\n",
    "rdoc": "= Title\n\n*bold*\n\n:include: {}\n",
    "textile": "h1. Title\n\n*bold*\n",
}


@pytest.mark.slow
@pytest.mark.parametrize("suffix", DOCUMENTS)
def test_a_document_is_converted_and_cannot_include_other_files(suffix, tmp_path):
    need(external.COMMANDS[f".{suffix}"][0])
    local = tmp_path / "local.txt"
    local.write_text("PRIVATE\n")
    html = external.to_html(
        external.command_for(f"README.{suffix}"), DOCUMENTS[suffix].format(local) + "\n在庫\n", 120
    )
    assert "Title</h1>" in html
    assert ">bold</" in html
    assert "在庫" in unescape(html)
    assert "PRIVATE" not in html
    assert "ERRORS" not in html


def test_a_readme_is_not_rendered_if_the_converter_for_its_format_is_missing(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert not formats.is_rendered("README.ORG")
    (tmp_path / "pandoc").touch(0o755)
    assert formats.is_rendered("README.ORG")
