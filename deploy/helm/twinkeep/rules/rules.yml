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
  - name: twinkeep-health
    rules:
      # The replication mode on the data node with the newest state. A node that is cut off keeps reporting an old mode.
      - record: cluster:twinkeep_raft_is_in_sync:newest
        expr: >-
          min(
            twinkeep_raft_is_in_sync{job="twinkeep"}
            and on (zone, node) topk(1,
              twinkeep_raft_applied_index{job="twinkeep"}
              and on (zone, node) twinkeep_server_node_info{job="twinkeep", role="data"}
            )
          )
      # Maps the id of each node that is up to its labels `peer_zone` and `peer_node`.
      - record: peer:twinkeep_raft_node_info:max
        expr: >-
          max by (peer, peer_zone, peer_node) (
            label_replace(
              label_replace(twinkeep_raft_node_info{job="twinkeep"}, "peer_zone", "$1", "zone", "(.*)"),
              "peer_node", "$1", "node", "(.*)"
            )
          )
      # One series for each direction of a link. Probes of a peer that is down fail too, so those are left out.
      - record: link:twinkeep_raft_link_is_broken:peer_up
        expr: >-
          max by (zone, node, peer_zone, peer_node) (
            twinkeep_raft_link_is_broken{job="twinkeep"}
            * on (peer) group_left (peer_zone, peer_node) peer:twinkeep_raft_node_info:max
          )
      # 1 for a node that is up, if its disk hangs or the leader finds it slow or leaves it out.
      # A leader without a majority would blame all other nodes, so it is ignored.
      - record: node:twinkeep_raft_is_slow:max
        expr: >-
          max by (zone, node) (
            twinkeep_raft_disk_is_stalled{job="twinkeep"}
            or twinkeep_raft_node_info{job="twinkeep"} * on (peer) group_left () max by (peer) (
              twinkeep_raft_peer_is_slow{job="twinkeep"} + twinkeep_raft_peer_is_left_out{job="twinkeep"}
              and on (zone, node) twinkeep_raft_is_leader{job="twinkeep"} == 1
            )
          ) > bool 0
