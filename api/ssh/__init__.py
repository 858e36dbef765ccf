"""Git over SSH: the port, who gets in, and what commands do. `node/ssh` speaks SSH itself."""
