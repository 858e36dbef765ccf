"""All code that runs git or reads its file formats: bare repositories, the quarantine and the
stage."""
