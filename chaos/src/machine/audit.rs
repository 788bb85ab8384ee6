//! Checks the audit logs of replaced nodes. No restart has marked the end of those logs.

use std::fs;

use twinkeep_audit::{Finding, verify};

use super::DATA;

/// Returns the findings for each log that `twinkeep heal` has set aside, except for the torn end
/// that a crash leaves.
pub(super) fn replaced_log_findings() -> anyhow::Result<Vec<Vec<String>>> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(DATA)? {
        let entry = entry?;
        let audit = entry.path().join("audit");
        if entry.file_name().to_string_lossy().starts_with("damaged-") && audit.exists() {
            let findings = verify(&audit, None)?.findings.into_iter();
            let wrong = findings
                .filter(|one| !matches!(one, Finding::Torn { .. } | Finding::NotClosed { .. }));
            logs.push(wrong.map(|finding| finding.to_string()).collect());
        }
    }
    Ok(logs)
}
