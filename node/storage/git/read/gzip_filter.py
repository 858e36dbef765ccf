"""Compresses standard input to the same bytes as the gzip that is built into git 2.38 and later.

An older git runs this file as a script, in place of the machine's gzip, and may pass a level such
as ``-9``.
"""

import sys
import zlib

RECORD_BYTES = 10240
"""Git compresses one tar record at a time. At level 0, the output depends on this size."""
GZIP_WINDOW_BITS = 31


def main(arguments: list[str]) -> None:
    level = int(arguments[0].removeprefix("-")) if arguments else zlib.Z_DEFAULT_COMPRESSION
    compressor = zlib.compressobj(level, wbits=GZIP_WINDOW_BITS)
    while record := sys.stdin.buffer.read(RECORD_BYTES):
        sys.stdout.buffer.write(compressor.compress(record))
    sys.stdout.buffer.write(compressor.flush())


if __name__ == "__main__":
    main(sys.argv[1:])
