"""The prompt: editing, colours, completion and history."""
