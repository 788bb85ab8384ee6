//! The checks of `twinkeep doctor` and of the console's overview: which failures a cluster
//! tolerates now, and which problems need action.
//!
//! [`Report::of`] is a pure function of the [`facts`] that the CLI collects from the nodes. It
//! contains the [`verdict`], which `cluster status` shows too.

mod checks;
pub mod facts;
mod finding;
mod mode;
mod report;
mod tolerance;
pub mod verdict;

pub use checks::key_policies::KEY_POLICIES_LISTED_MAX;
pub use finding::{Finding, Level, Parts, Remedy};
pub use report::Report;
pub use tolerance::{Lost, Tolerance};

#[cfg(test)]
mod tests {
    use twinkeep_testkit::layers::assert_layered;

    #[test]
    fn imports_point_to_lower_layers() {
        assert_layered(
            concat!(env!("CARGO_MANIFEST_DIR"), "/src"),
            &[
                &["finding", "mode"],
                &["verdict"],
                &["facts"],
                &["tolerance"],
                &["checks"],
                &["report"],
            ],
        );
    }
}
