"""Commands change a ``node.toml`` however its operator has laid it out."""

import tomllib

import pytest

from node.cli.deploy.local.settings_file import set_members, set_values

LAYOUTS = {
    "inline members": '# mine\nmembers = [{id = "a", url = "old"},\n  {id = "b"}]\n',
    "a table between the members, and no final newline": (
        '# mine\n[[members]]\nid = "a"\nurl = "old"\n[[issuers]]\nname = "x"\n[[members]]\nid = "b"'
    ),
    "Notepad": '\ufeff# mine\r\n[[members]]\r\nid = "a"\r\n[[members]]\r\nid = "b"\r\n',
    "a quoted key with a long value": (
        '"host_names" = [\n"old",\n]\n# mine\n[[members]]\nid = "a"\n[[members]]\nid = "b"\n'
    ),
}


@pytest.mark.parametrize("text", LAYOUTS.values(), ids=LAYOUTS)
def test_only_the_named_settings_change(tmp_path, text):
    file = tmp_path / "node.toml"
    file.write_bytes(text.encode())
    set_members(file, [{"id": "a", "url": "new"}, {"id": "c"}])
    set_values(file, {"host_names": ["new"]})
    assert tomllib.loads(file.read_text()) == tomllib.loads(text.removeprefix("\ufeff")) | {
        "members": [{"id": "a", "url": "new"}, {"id": "b"}, {"id": "c"}],
        "host_names": ["new"],
    }
    assert "# mine" in file.read_text()
