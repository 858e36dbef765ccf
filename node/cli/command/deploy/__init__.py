"""Commands that write the keys and files for Compose, Helm and systemd."""
