"""Tells the operator which secrets a removed machine still holds."""


def after_removal(node: str, *, tls: bool) -> str:
    lines = [
        f"The key of {node} is retired, but its machine still holds the shared keys. Unless you erase its disk, replace them:",
        *["  gitquorum ca rotate      # with the key of the cluster's CA, it can pose as any node to clients"] * tls,
        "  gitquorum ssh rotate     # with the host keys, it can pose as the cluster to SSH clients",
        "  gitquorum hook rotate    # with the webhook key, it can forge events",
        "If a rotation is in progress, it has the new key too: finish that rotation, and start another.",
        "It also has any broker and bucket credentials: see docs/run/maintenance.md, Rotate the shared keys.",
    ]
    return "\n".join(lines)
