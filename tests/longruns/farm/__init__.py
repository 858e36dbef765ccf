"""Three nodes serve a build farm for a long time, while an operator does routine work."""
