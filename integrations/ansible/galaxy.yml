---
namespace: sanctum
name: sanctum
version: 1.0.0
readme: README.md
description: Manage Sanctum sites, LUNs, snapshots, schedules and VMs
repository: https://example.invalid/sanctum
authors:
  - The Sanctum authors
# At your option: MIT OR Apache-2.0.
license:
  - MIT
  - Apache-2.0
tags:
  - infrastructure
  - storage
