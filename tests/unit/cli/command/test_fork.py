"""``gitquorum repo fork`` explains a 404: either the parent is hidden, or the target namespace
belongs to another owner."""

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeAnswer
from node.cli.command.output import Output
from node.cli.command.repo import repositories as repos


@pytest.mark.parametrize(
    ("parent", "said"),
    [(200, "^alice/copy is outside your namespace"), (404, "^alice/web was not found")],
)
def test_a_refused_fork_reports_a_single_cause(
    monkeypatch: pytest.MonkeyPatch, parent: int, said: str
) -> None:
    monkeypatch.setattr(repos, "write", lambda *_, **__: NodeAnswer(404, {}))
    monkeypatch.setattr(repos, "get", lambda *_: NodeAnswer(parent, {}))
    with pytest.raises(CommandError, match=said):
        repos.fork("http://127.0.0.1:1", "alice/web", "alice/copy", Output())
