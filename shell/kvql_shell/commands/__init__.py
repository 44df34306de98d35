"""The commands of the shell that begin with a backslash."""
