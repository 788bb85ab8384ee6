//! The version that a node returns as current logs in, and each requested rotation completes and
//! adds one version (docs/adr/0079-rotation-of-database-passwords.md).

use super::Verdict;
use crate::history::{History, Login, SecretRotations, Workload};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(
        "database",
        "a rotating secret's current version logs in, and rotations complete",
        "logins",
    );
    if !history.started.contains(&Workload::Database) {
        return verdict;
    }
    for login in history.logins.iter().filter(|login| !may_be_overtaken(login)) {
        let Login { at, node, version, error, .. } = login;
        verdict.case(error.is_none(), *at, || {
            let why = error.as_deref().unwrap_or_default();
            format!("{node} returned version {version}, which does not log in: {why}")
        });
    }
    match &history.secret_rotations {
        Some(rotations) => check_completed(rotations, &mut verdict),
        None if history.is_aborted() => {}
        None => verdict.add_violation(history.length(), "the last rotation was not checked".into()),
    }
    verdict.needs_cases(history)
}

/// Tells whether a failed login proves nothing. The second rotation after a version changes that
/// version's password, and may do so between the read and the login, but only once no node returns
/// the version.
fn may_be_overtaken(login: &Login) -> bool {
    login.error.is_some() && login.requested >= login.version + 2 && !login.is_served_after_failure
}

fn check_completed(rotations: &SecretRotations, verdict: &mut Verdict) {
    let SecretRotations { at, requested, versions, status } = rotations;
    for (node, version) in versions {
        if version.as_ref() != Ok(requested) {
            let what =
                format!("version {requested} was requested; {node} has {version:?}: {status}");
            verdict.add_violation(*at, what);
        }
    }
}
