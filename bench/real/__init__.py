"""Stock git and a real history, against gitquorum and other servers."""
