"""Connections to other hosts: name resolution, proxies, pools, and the threads for large bodies."""
