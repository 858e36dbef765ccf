"""Makes and runs clusters: on this machine, with Compose or Helm, or as a service of systemd."""
