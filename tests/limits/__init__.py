"""The limits that only a crowd or a flood reaches; `docs/reference/limits.md` has all of them, and where each is reached."""
