"""The bytes of large files: on this node's disk, or in a bucket."""
