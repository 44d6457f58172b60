"""VMs on pool disks: creation, import, Windows hardware, clones, backups and hot-plug."""
