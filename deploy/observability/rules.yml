# What alerts and dashboards share. Names: level:metric:operation, as Prometheus advises.
#
# `faults` are outcomes that a caller cannot fix: no leader, sealed, no audit log, out of time, a bug.
groups:
  - name: twinkeep-rates
    rules:
      - record: node:twinkeep_api_operations:rate1m
        expr: sum by (zone, node) (rate(twinkeep_api_operations_total{job="twinkeep"}[1m]))
      - record: node:twinkeep_api_faults:rate1m
        expr: sum by (zone, node) (rate(twinkeep_api_operations_total{job="twinkeep", outcome=~"UNAVAILABLE|DEADLINE_EXCEEDED|INTERNAL|DATA_LOSS|UNKNOWN"}[1m]))
      - record: operation:twinkeep_api_operation_seconds:p99_1m
        expr: histogram_quantile(0.99, sum by (operation, le) (rate(twinkeep_api_operation_seconds_bucket{job="twinkeep"}[1m])))
