"""Tests a cluster from the outside, with git, SSH, REST and other clients."""
