"""Components with real git, sockets and servers, in the test's own process. Mirrors the source tree."""
