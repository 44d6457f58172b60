"""The Ansible collection and the PowerShell module."""
