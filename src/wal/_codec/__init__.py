"""Codecs convert values and records to bytes and back."""
