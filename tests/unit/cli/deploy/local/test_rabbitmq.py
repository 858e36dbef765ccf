"""Which rabbitmq-server a local cluster starts."""

from node.cli.deploy.local import rabbitmq


def test_the_server_on_the_path_is_preferred_to_the_distribution_package(tmp_path, monkeypatch):
    for name in ("erl", "rabbitmq-server", "packaged"):
        (tmp_path / name).touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(rabbitmq, "_SCRIPTS", (str(tmp_path / "packaged"),))
    assert rabbitmq.server_script() == tmp_path / "rabbitmq-server"
    (tmp_path / "rabbitmq-server").unlink()
    assert rabbitmq.server_script() == tmp_path / "packaged"
