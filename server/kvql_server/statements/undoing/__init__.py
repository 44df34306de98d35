"""Carry out RESTORE REVISION, which undoes commits."""
