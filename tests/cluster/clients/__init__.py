"""Tests of what git, SSH, REST and other clients see of a cluster."""
