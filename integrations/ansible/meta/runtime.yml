---
requires_ansible: ">=2.14.0"
action_groups:
  api:
    - facts
    - lun
    - pool
    - schedule
    - settings
    - site
    - snapshot
    - vm
