"""Git over SSH: the listening port, authentication, and commands.
`node/service/ssh` implements the SSH protocol itself."""
