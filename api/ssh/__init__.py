"""Git over SSH: the listening port, authentication, and commands.
`node/ssh` implements the SSH protocol itself."""
