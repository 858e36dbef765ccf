"""Help texts wrap at the terminal's width, wherever the lines of their docstrings end."""

from node.command.lazy import LazyGroup


def test_the_help_of_a_command_has_one_line_for_each_paragraph():
    group = LazyGroup(commands={"fork": "repo.repositories:fork"})
    summary, details = group.commands["fork"].help.split("\n\n")
    assert "\n" not in summary
    assert "\n" not in details


def test_a_list_of_commands_joins_the_lines_of_a_summary(capsys, monkeypatch):
    monkeypatch.setattr("typer.rich_utils.MAX_WIDTH", 200)
    group = LazyGroup(commands={"up": "local.up:command"})
    group.main(["--help"], prog_name="gitquorum", standalone_mode=False)
    assert "that are down. Returns when" in capsys.readouterr().out
