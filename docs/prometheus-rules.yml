# Prometheus alert rules for Sanctum. Add this file to `rule_files`.
# All nodes of a cluster report the same checks, and the rules merge them by job. Use one job for each site.
groups:
  - name: sanctum
    rules:
      - alert: SanctumDown
        expr: up{job=~"sanctum.*"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Sanctum on {{ $labels.instance }} does not answer"
      - alert: SanctumHealthCritical
        expr: max without (instance) (sanctum_health_check) == 2
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.check }}: {{ $labels.subject }}. Run `sanctum health` for the remedy"
      - alert: SanctumHealthWarning
        expr: max without (instance) (sanctum_health_check) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.check }}: {{ $labels.subject }}. Run `sanctum health` for the remedy"
      - alert: SanctumFileSystemFillingUp
        expr: min without (instance) (sanctum_filesystem_until_full_seconds) < 7 * 86400
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.mountpoint }} on {{ $labels.host }} will be full within a week"
      # The health checks cover active schedules. These two rules also cover manual backups and paused schedules.
      - alert: SanctumBackupOld
        expr: time() - max without (repository) (sanctum_backup_last_success_timestamp_seconds) > 35 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.device }} on {{ $labels.instance }} has no good backup from the last 35 days"
      - alert: SanctumBackupNotVerified
        expr: time() - sanctum_backup_verified_timestamp_seconds > 35 * 86400
        for: 7d
        labels:
          severity: warning
        annotations:
          summary: "Repository {{ $labels.repository }} has no recent verification. Run `sanctum backup verify`"
