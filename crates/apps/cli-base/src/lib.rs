//! The parts of `twinkeep` that the `cli` crate and its libraries share.
//!
//! Code that only one of them uses belongs in that crate. A module imports only the modules below
//! it in this table.
//!
//! | module      | contents                                                      |
//! |-------------|---------------------------------------------------------------|
//! | [`view`]    | results that several commands show                            |
//! | [`service`] | RPC helpers: lookups, retries, initialization and admission   |
//! | [`system`]  | private files, signals, local sockets, sibling programs       |
//! | [`ui`]      | output formats and the spelling of enum values                |

/// Replaces the standard macro, which panics when standard error is closed: the work and its exit
/// code matter more than a message.
#[macro_export]
macro_rules! eprintln {
    () => { $crate::eprintln!("") };
    ($($argument:tt)+) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), $($argument)+);
    }};
}

pub mod service;
pub mod system;
pub mod ui;
pub mod view;

#[cfg(test)]
mod tests {
    use twinkeep_testkit::layers::assert_layered;

    #[test]
    fn imports_point_to_lower_layers() {
        assert_layered(
            concat!(env!("CARGO_MANIFEST_DIR"), "/src"),
            &[&["ui"], &["system"], &["service"], &["view"]],
        );
    }
}
