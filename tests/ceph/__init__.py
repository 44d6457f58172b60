"""LUNs on a real Ceph cluster, through one or several gateways."""
