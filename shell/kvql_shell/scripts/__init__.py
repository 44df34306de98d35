"""Run the statements of a text, whether it is a file, an argument or an entry at the prompt."""
