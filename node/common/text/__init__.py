"""Users' text: reads the files that they save, and escapes what is shown on a terminal."""
