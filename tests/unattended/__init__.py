"""A site that runs without an administrator: health, alerts, maintenance, recovery and sign-in."""
