"""Replicated storage, with real BlueStore OSDs on hosts that can lose power."""
