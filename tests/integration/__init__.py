"""Tests components in process, with real git, sockets and servers.
The folders mirror the source tree."""
