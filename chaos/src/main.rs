//! `twinkeep-testbed`: see [`twinkeep_chaos`].

fn main() -> std::process::ExitCode {
    twinkeep_chaos::main()
}
