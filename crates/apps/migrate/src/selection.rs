//! The paths in Vault that the user wants to copy.

use super::report::Report;

#[derive(Debug, clap::Args)]
pub(super) struct Selection {
    /// Mounts, folders, keys or secrets, such as `transit/orders` or `secret/shop`. Default: all.
    #[arg(value_name = "PATH")]
    paths: Vec<String>,
    /// Leave out this mount, folder, key or secret. Repeatable.
    #[arg(long, value_name = "PATH")]
    exclude: Vec<String>,
}

impl Selection {
    /// Tells whether a path is selected. A mount or folder ends with `/`, and is also selected if a
    /// part of it is.
    pub(super) fn includes(&self, path: &str) -> bool {
        let wants = |wanted: &String| contains(wanted, path) || leads_to(path, wanted);
        (self.paths.is_empty() || self.paths.iter().any(wants))
            && !self.exclude.iter().any(|excluded| contains(excluded, path))
    }

    /// Returns the arguments that match nothing in `found`, and for which the report has no
    /// explanation.
    pub(super) fn unmatched(&self, found: &[String], report: &Report) -> Vec<&str> {
        let matches = |wanted: &str| {
            found.iter().any(|path| contains(wanted, path))
                || report.paths().any(|path| contains(wanted, path) || leads_to(path, wanted))
        };
        let arguments = self.paths.iter().chain(&self.exclude);
        arguments.map(String::as_str).filter(|wanted| !matches(wanted)).collect()
    }
}

pub(super) fn contains(outer: &str, inner: &str) -> bool {
    let rest = inner.trim_matches('/').strip_prefix(outer.trim_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn leads_to(folder: &str, inner: &str) -> bool {
    folder.ends_with('/') && contains(folder, inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_match_whole_segments() {
        let selection = Selection {
            paths: vec!["/secret/shop/eu/".to_owned()],
            exclude: vec!["secret/shop/eu/old".to_owned()],
        };
        for path in ["secret/", "secret/shop/", "secret/shop/eu", "secret/shop/eu/older"] {
            assert!(selection.includes(path), "{path}");
        }
        for path in ["transit/", "secret/shop", "secret/shop/europe", "secret/shop/eu/old/"] {
            assert!(!selection.includes(path), "{path}");
        }
    }
}
