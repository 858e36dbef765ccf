"""The certificate and the shared keys that the settings name."""

from node.common.crypto.shared_keys import KeyFiles, Kind
from node.common.crypto.tls import ServerCertificate
from node.config import Config


def server_certificate(config: Config) -> ServerCertificate | None:
    """Loads the configured certificate. Returns ``None`` if the node does not use TLS."""
    if config.tls_certificate is None or config.tls_key is None:
        return None
    return ServerCertificate(config.tls_certificate, config.tls_key)


def key_files(config: Config) -> KeyFiles:
    used: dict[Kind, object] = {"hook": config.uses_hook_key, "ssh": config.ssh_url}
    tls = None
    if config.tls_certificate and config.tls_key:
        tls = (config.tls_certificate, config.tls_key)
    return KeyFiles(
        hook_key=config.hook_key,
        ssh_host_keys=config.ssh_host_keys,
        tls=tls,
        unused=tuple(kind for kind, setting in used.items() if not setting),
        peers_need_ca=config.mutual_tls == "off" and len(config.members) > 1,
    )
