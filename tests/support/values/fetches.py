"""Requests for ``git-upload-pack``, for clients that read a pack without running git."""

from dulwich.protocol import pkt_line


def fetch_request(*lines: str) -> bytes:
    """Returns a fetch of protocol version 2, which the server answers with a pack at once."""
    arguments = ("thin-pack", "ofs-delta", "no-progress", *lines, "done")
    packets = b"".join(pkt_line(f"{each}\n".encode()) for each in arguments)
    return pkt_line(b"command=fetch\n") + b"0001" + packets + b"0000"
