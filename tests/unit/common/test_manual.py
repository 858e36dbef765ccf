"""Tests the installed manual: its files, its links as a node renders them, and its command."""

import json
import re
import tomllib
from urllib.parse import unquote

import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.command.manual import show
from node.cli.command.output import Output
from node.common import manual
from node.service.workers.html import manual as rendering
from node.service.workers.html.formatting import with_manual_links
from node.service.workers.html.job import PageJob
from tests import ROOT
from tools.installer.build import read_sources


def rendered(page):
    job = PageJob("", (), "", "", page, kind="manual", repository="", root="/git")
    return rendering.show(None, job).html.decode()


@pytest.mark.slow
def test_every_link_and_image_of_the_served_manual_exists():
    pages = {page: rendered(page) for page in manual.pages()}
    assert len(pages) > 50
    for page, html in pages.items():
        assert re.findall('title="Not found: .*?"', html) == [], page
        for name, anchor in re.findall(r'(?:href|src)="/git/-/help/([^"#]+)#?([^"]*)"', html):
            assert name in manual.files(), page
            assert not anchor or f'id="{unquote(anchor)}"' in pages[name], page


def test_the_wheel_and_the_installer_take_every_file_of_the_manual():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    wheel = project["tool"]["hatch"]["build"]["targets"]["wheel"]
    included = (*wheel["packages"], *wheel["force-include"])
    assert [name for name in manual.files() if not name.startswith(included)] == []
    assert manual.files().keys() <= read_sources(ROOT).keys()


@pytest.mark.parametrize("topic", ["use/access#tokens", "docs/use/access.md#tokens"])
def test_the_command_prints_a_section_with_its_subsections(topic, capsys):
    show([topic], Output())
    headings = re.findall("^#+ .*", capsys.readouterr().out, re.MULTILINE)
    assert headings == ["## Tokens", "### Tokens for jobs"]


def test_a_search_lists_matching_titles_first(capsys):
    show(["Dead", "machine"], Output(as_json=True))
    topics = json.loads(capsys.readouterr().out)["topics"]
    assert topics[0]["topic"] == "run/recovery#replace-a-dead-machine"
    assert all(manual.look_up(each["topic"]) for each in topics)


@pytest.mark.parametrize("topic", ["run/absent", "run/backup#absent", "../../README"])
def test_an_unknown_topic_is_an_error(topic):
    with pytest.raises(CommandError, match="list its pages") as raised:
        show([topic], Output())
    assert raised.value.code is Exit.NOT_FOUND


def test_a_page_links_a_messages_reference_and_escapes_the_rest():
    html = with_manual_links("<b> (gitquorum manual run/scaling#add-a-node)", "/git")
    assert html.startswith('&lt;b&gt; (<a href="/git/-/help/docs/run/scaling.md#md-add-a-node">')
