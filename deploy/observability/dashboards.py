#!/usr/bin/env python3
"""Writes dashboards/*.json for Grafana from the panels below.

Without arguments it writes; with --check it says whether what is there is what it would write. A test
calls that, and asks a real Prometheus every query: each has to return data.
"""

import json
import pathlib
import sys

FOLDER = pathlib.Path(__file__).parent / "dashboards"
SOURCE = {"type": "prometheus", "uid": "prometheus"}
WIDTH, HEIGHT, COLUMNS = 12, 8, 2

# What stands in every selector, so that other jobs with a metric of the same name do not show.
JOB = 'job="twinkeep"'
# Outcomes that a caller cannot mend; the same as in rules.yml.
FAULTS = "UNAVAILABLE|DEADLINE_EXCEEDED|INTERNAL|DATA_LOSS|UNKNOWN"
RATE = "[$__rate_interval]"


def metric(name, *matchers):
    """A selector of one of our metrics."""
    return f"twinkeep_{name}{{{', '.join((JOB, *matchers))}}}"


def rate(name, *matchers):
    return f"rate({metric(name, *matchers)}{RATE})"


def quantile(q, name, by):
    return f"histogram_quantile({q}, sum by ({by}, le) ({rate(name + '_bucket')}))"


def mean(name, by):
    return f"sum by ({by}) ({rate(name + '_sum')}) / sum by ({by}) ({rate(name + '_count')})"


def panel(title, unit, *queries, text=""):
    """A graph over time. A query is an expression and the legend of its series."""
    return {"title": title, "unit": unit, "queries": queries, "text": text}


NODE = "{{zone}} {{node}}"

DASHBOARDS = {
    "zones": (
        "Zones",
        [
            panel("Nodes up", "short",
                  (f"sum by (zone) (up{{{JOB}}})", "{{zone}}")),
            panel("Nodes with a leader", "short",
                  (f"sum by (zone) ({metric('raft_has_leader')})", "{{zone}}")),
            panel("Leader", "short", (metric("raft_is_leader"), NODE)),
            panel("Request rate", "ops",
                  ("sum by (zone) (node:twinkeep_api_operations:rate1m)", "{{zone}}")),
            panel("Server error rate", "ops",
                  (f"sum by (zone, outcome) ({rate('api_operations_total', f'outcome=~{json.dumps(FAULTS)}')})",
                   "{{zone}} {{outcome}}")),
            panel("Apply lag (entries)", "short",
                  (f"scalar(max({metric('raft_committed_index')})) - {metric('raft_applied_index')}", NODE),
                  text="Committed entries that a node has not applied yet. Sealed nodes also apply entries."),
            panel("Sealed nodes", "short",
                  (f"sum by (zone) ({metric('server_is_sealed')})", "{{zone}}")),
            panel("Time to certificate expiry", "s",
                  (metric("server_certificate_left_seconds"), "{{node}} {{certificate}}")),
            panel("Time to CA and admin certificate expiry", "s",
                  (f"min by (ca) ({metric('api_ca_left_seconds')})", "{{ca}} CA"),
                  (f"min({metric('api_admin_certificate_left_seconds')})", "admin")),
            panel("Root key age", "s",
                  (f"max({metric('api_root_key_age_seconds')})", "root key")),
            panel("Versions", "short",
                  (f"count by (version) ({metric('server_build_info')})", "{{version}}")),
            panel("Uptime", "s",
                  (f"time() - {metric('server_start_time_seconds')}", NODE)),
        ],
    ),
    "crypto": (
        "Crypto",
        [
            panel("Request rate by operation", "ops",
                  (f"sum by (operation) ({rate('api_operations_total')})", "{{operation}}")),
            panel("Request rate by instance type", "ops",
                  (f"sum by (instance_type) ({rate('api_operations_total')})", "{{instance_type}}")),
            panel("Error rate by operation and code", "ops",
                  (f"sum by (operation, outcome) ({rate('api_operations_total', 'outcome!=%s' % json.dumps('OK'))})",
                   "{{operation}} {{outcome}}")),
            panel("Server error ratio", "percentunit",
                  ("node:twinkeep_api_faults:rate1m / node:twinkeep_api_operations:rate1m", NODE)),
            panel("Request latency, p50", "s",
                  (quantile(0.5, "api_operation_seconds", "operation"), "{{operation}}")),
            panel("Request latency, p99", "s",
                  (quantile(0.99, "api_operation_seconds", "operation"), "{{operation}}"),
                  ("operation:twinkeep_api_operation_seconds:p99_1m", "{{operation}}, one minute")),
            panel("Requests in flight", "short", (metric("api_in_flight_operations"), NODE)),
            panel("Batch size, mean", "short",
                  (mean("api_batch_items", "operation"), "{{operation}}")),
            panel("Cache hit ratio", "percentunit",
                  (f"sum by (cache) ({rate('api_cache_hits_total')}) / (sum by (cache) ({rate('api_cache_hits_total')})"
                   f" + sum by (cache) ({rate('api_cache_misses_total')}))", "{{cache}}")),
            panel("Cache entries", "short",
                  (f"sum by (node, cache) ({metric('api_cache_entries')})", "{{node}} {{cache}}")),
            panel("Cache eviction rate", "ops",
                  (f"sum by (cache) ({rate('api_cache_evictions_total')})", "{{cache}}")),
            panel("Open crypto streams and messages in flight", "short",
                  (metric("api_open_streams"), "{{node}} streams"),
                  (metric("api_in_flight_messages"), "{{node}} messages")),
            panel("Memory of requests and unread responses", "bytes",
                  (metric("api_call_memory_bytes"), NODE)),
            panel("Connections closed for their memory", "ops",
                  (f"sum by (limit) ({rate('api_evicted_connections_total')})", "{{limit}}")),
        ],
    ),
    "raft": (
        "Raft",
        [
            panel("Leader", "short", (metric("raft_is_leader"), NODE)),
            panel("Term", "short", (metric("raft_term"), NODE)),
            panel("Elections per 10 minutes", "short",
                  (f"increase({metric('raft_elections_total')}[10m])", NODE)),
            panel("Leader changes per 10 minutes", "short",
                  (f"increase({metric('raft_leader_changes_total')}[10m])", NODE)),
            panel("Commit rate", "ops",
                  (f"rate({metric('raft_committed_index')}{RATE})", NODE)),
            panel("Replication lag (entries)", "short",
                  (metric("raft_peer_lag_entries"), "node {{peer}}"),
                  text="Reported by the leader, by node id."),
            panel("Time since last peer contact", "s",
                  (metric("raft_peer_silent_seconds"), "node {{peer}}"),
                  text="Time since the leader last heard from each peer, by node id."),
            panel("Broken links", "short",
                  ("link:twinkeep_raft_link_is_broken:peer_up > 0", "{{node}} to {{peer_node}}"),
                  text="Both nodes are up, but the probes between them fail, are lost or are too slow."),
            panel("Slow and left-out voters", "short",
                  (metric("raft_peer_is_slow") + " > 0", "node {{peer}} is slow"),
                  (metric("raft_peer_is_left_out") + " > 0", "node {{peer}} is left out"),
                  (metric("raft_disk_is_stalled") + " > 0", NODE + ": the disk hangs"),
                  text="Writes do not wait for a voter that is left out."),
            panel("Resignations", "short",
                  (metric("raft_resignations_total") + " > 0", NODE + ": {{reason}}"),
                  (metric("raft_is_on_probation") + " > 0", NODE + " is on probation"),
                  text="A leader resigns when it cannot sync, apply or commit."),
            panel("State staleness", "s", (metric("raft_state_age_seconds"), NODE),
                  text="Above 0, the node has no contact with a leader and does not learn of disabled keys."),
            panel("All zones in sync", "short", (metric("raft_is_in_sync"), NODE)),
            panel("Zone replication wait, p99", "s",
                  (quantile(0.99, "raft_zone_wait_seconds", "zone, node"), NODE),
                  text="Time from the commit on the leader to the acknowledgement."),
            panel("Pending proposals", "short", (metric("raft_waiting_proposals"), NODE)),
            panel("Proposal latency, p99", "s",
                  (quantile(0.99, "raft_proposal_seconds", "zone, node"), NODE)),
            panel("Proposal rate by outcome", "ops",
                  (f"sum by (outcome) ({rate('raft_proposal_seconds_count')})", "{{outcome}}")),
            panel("Log entries since the last snapshot", "short",
                  (f"{metric('raft_last_log_index')} - {metric('raft_snapshot_index')}", NODE),
                  text="Last log index minus the index of the newest snapshot."),
            panel("Snapshots", "short",
                  (f"sum by (node, origin) ({metric('raft_snapshots_total')})", "{{node}} {{origin}}")),
            panel("Members", "short", (metric("raft_member_nodes"), NODE)),
        ],
    ),
    "storage": (
        "Storage",
        [
            panel("Raft log sync latency, p99", "s",
                  (quantile(0.99, "storage_log_sync_seconds", "zone, node"), NODE)),
            panel("Changes per log sync, mean", "short",
                  (mean("storage_log_batch_changes", "zone, node"), NODE)),
            panel("Database size on disk", "bytes",
                  (metric("storage_disk_bytes"), "{{node}} {{database}}")),
            panel("Database memory", "bytes",
                  (metric("storage_memtable_bytes"), "{{node}} {{database}}"),
                  (metric("storage_block_cache_bytes"), "{{node}} block cache")),
            panel("Newest snapshot size", "bytes", (metric("storage_snapshot_bytes"), NODE)),
            panel("Snapshots retained", "short", (metric("storage_kept_snapshots"), NODE)),
            panel("Free space on the data disk", "percentunit",
                  (f"{metric('server_data_free_bytes')} / {metric('server_data_size_bytes')}", NODE)),
            panel("Audit commit latency, p99", "s",
                  (quantile(0.99, "audit_sync_seconds", "zone, node"), NODE)),
            panel("Audit record rate", "ops", (rate("audit_records_total"), NODE)),
            panel("Audit log write throughput", "Bps", (rate("audit_bytes_total"), NODE)),
            panel("Audit records per commit, mean", "short",
                  (f"{rate('audit_records_total')} / {rate('audit_commits_total')}", NODE)),
            panel("Pending audit records", "short", (metric("audit_waiting_records"), NODE)),
            panel("Audit log unavailable", "short", (metric("audit_is_out"), NODE)),
            panel("Audit reserve (segments)", "short",
                  (metric("audit_spare_segments"), "{{node}} there"),
                  (metric("audit_missing_segments"), "{{node}} missing")),
            panel("Resident memory", "bytes", (metric("server_resident_bytes"), NODE)),
            panel("CPU usage (cores)", "short", (rate("server_cpu_seconds"), NODE)),
            panel("Open files", "short", (metric("server_open_files"), NODE)),
            panel("Continuous backup lag", "s", (metric("api_backup_lag_seconds"), NODE),
                  text="Overstated by up to 12 s; 0 while continuous backup is off or paused."),
            panel("Continuous backup backlog", "bytes", (metric("raft_backup_backlog_bytes"), NODE),
                  text="Log entries that are kept until they are shipped. Above 256 MiB, the backup gets a gap."),
        ],
    ),
}


def grafana_panel(number, panel):
    row, column = divmod(number, COLUMNS)
    targets = [
        {"refId": chr(ord("A") + place), "datasource": SOURCE, "expr": expr, "legendFormat": legend}
        for place, (expr, legend) in enumerate(panel["queries"])
    ]
    return {
        "id": number + 1,
        "type": "timeseries",
        "title": panel["title"],
        "description": panel["text"],
        "datasource": SOURCE,
        "gridPos": {"x": column * WIDTH, "y": row * HEIGHT, "w": WIDTH, "h": HEIGHT},
        "fieldConfig": {"defaults": {"unit": panel["unit"], "min": 0}, "overrides": []},
        "options": {"legend": {"displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi"}},
        "targets": targets,
    }


def grafana_dashboard(uid, title, panels):
    board = {
        "uid": f"twinkeep-{uid}",
        "title": f"Twinkeep: {title}",
        "tags": ["twinkeep"],
        "timezone": "utc",
        "editable": False,
        "refresh": "10s",
        "time": {"from": "now-1h", "to": "now"},
        "links": [{"type": "dashboards", "tags": ["twinkeep"], "title": "Twinkeep", "asDropdown": False}],
        "schemaVersion": 39,
        "panels": [grafana_panel(number, panel) for number, panel in enumerate(panels)],
    }
    return json.dumps(board, indent=2) + "\n"


def main():
    differs = []
    for uid, (title, panels) in DASHBOARDS.items():
        path, text = FOLDER / f"{uid}.json", grafana_dashboard(uid, title, panels)
        if "--check" not in sys.argv[1:]:
            path.write_text(text)
        elif not path.exists() or path.read_text() != text:
            differs.append(path.name)
    if differs:
        sys.exit(f"run deploy/observability/dashboards.py: it writes another {', '.join(differs)}")


main()
