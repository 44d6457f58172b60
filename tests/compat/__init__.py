"""Compatibility tests: the built programs still open released data and accept released commands and requests.

README.md in this directory describes the fixtures, the generator and what is not covered.
"""
