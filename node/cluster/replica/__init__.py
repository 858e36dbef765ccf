"""One repository on this node: runs the protocol, performs its effects, and keeps the disk
consistent with the journal."""
